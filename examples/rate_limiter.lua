#!lua name=rate_limiter
-- A fixed-window rate limiter for an available database. It keeps answering on both sides of a partition, where
-- each side counts only its own requests.
--
--   redis-cli DATABASE CREATE limits MODE available INDEX 1
--   redis-cli -x FUNCTION LOAD < examples/rate_limiter.lua
--   redis-cli -n 1 FCALL allow 1 limit:ada 100 60

-- Arguments: the most requests, and the window in seconds. Returns 1 if the request is within the limit.
redis.register_function('allow', function(keys, args)
  local count = redis.call('INCR', keys[1])
  if count == 1 then
    redis.call('EXPIRE', keys[1], args[2])
  end
  return count <= tonumber(args[1]) and 1 or 0
end)
