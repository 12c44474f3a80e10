#!lua name=queue_documents
-- Adds an entry for each document to a stream, exactly once. `checksum_worker.py` consumes it, on any machines.
--
--   sihai job run examples/queue_documents.lua queue_documents MATCH 'document:*' TYPE string

redis.register_function('queue_documents', function(keys)
  for _, key in ipairs(keys) do
    redis.emit('XADD', 'to-checksum', '*', 'key', key)
  end
end)
