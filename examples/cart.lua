#!lua name=cart
-- A shopping cart for an available database. Both sides of a partition take changes, and all of them count
-- afterwards. A cart ends a day after its last use on any node.
--
--   redis-cli DATABASE CREATE carts MODE available INDEX 2
--   redis-cli -x FUNCTION LOAD < examples/cart.lua
--   redis-cli -n 2 FCALL cart_add 1 cart:ada tea 2
--   redis-cli -n 2 HGETALL cart:ada

local TTL = 24 * 60 * 60

-- Arguments: an item, and a quantity. Concurrent quantities add up.
redis.register_function('cart_add', function(keys, args)
  local quantity = redis.call('HINCRBY', keys[1], args[1], args[2])
  redis.call('EXPIRE', keys[1], TTL)
  return quantity
end)

-- Argument: an item. What another node adds of it meanwhile stays in the cart.
redis.register_function('cart_remove', function(keys, args)
  local removed = redis.call('HDEL', keys[1], args[1])
  redis.call('EXPIRE', keys[1], TTL)
  return removed
end)
