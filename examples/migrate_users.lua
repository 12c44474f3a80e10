#!lua name=migrate_users
-- Migrates hashes while the application keeps writing them. In each user, `name` becomes `first_name` and
-- `last_name`, and `balance` is converted from units to cents. The conversion must not happen twice, and
-- needs no marker for that. Every e-mail address is added to an index.
--
--   sihai job run examples/migrate_users.lua migrate_users MATCH 'user:*' TYPE hash DRYRUN
--   sihai job run examples/migrate_users.lua migrate_users MATCH 'user:*' TYPE hash

local function migrate_users(keys)
  for _, key in ipairs(keys) do
    local name, balance, email = unpack(redis.call('HMGET', key, 'name', 'balance', 'email'))
    -- Users that the new application has created have no `name`.
    if name then
      local first, last = string.match(name, '^(%S*)%s*(.*)$')
      local units = tonumber(balance or 0) or error('its balance is not a number')
      redis.call('HSET', key, 'first_name', first, 'last_name', last, 'balance', math.floor(units * 100 + 0.5))
      redis.call('HDEL', key, 'name')
    end
    if email then redis.emit('HSET', 'users-by-email', email, key) end
  end
end

redis.register_function('migrate_users', migrate_users)
