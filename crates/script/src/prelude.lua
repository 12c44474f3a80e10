-- The part of the sandbox that must be written in Lua: the functions that catch errors, since only Lua preserves an
-- error's value, and some wrappers of library functions.
--
-- Every catcher passes the error to `inspect_error`, which returns whether it is fatal and the value that the script
-- may see. A fatal error (a limit, SCRIPT KILL) is raised again, so that no script can catch it.

local inspect_error, pcall, xpcall, resume, loadstring, error, type, select, concat, byte, charge_coroutine,
  create, wrap, before_compiling, unpack_range, unpack = ...

local function finish_resume(ok, ...)
  if ok then
    return true, ...
  end
  local is_fatal, caught = inspect_error((...))
  if is_fatal then
    error(caught, 0)
  end
  return false, caught
end

-- Redis 7 raises tables where earlier versions raised strings, but its `pcall` still returns the string.
local function finish_pcall(ok, ...)
  if ok then
    return true, ...
  end
  local is_fatal, caught = inspect_error((...))
  if is_fatal then
    error(caught, 0)
  end
  if type(caught) == "table" then
    local message = caught.err
    if type(message) == "string" or type(message) == "number" then
      return false, message
    end
  end
  return false, caught
end

-- The message handler has already inspected the error. The value here is the handler's result, so it is returned as is.
local function finish_xpcall(ok, ...)
  if ok then
    return true, ...
  end
  local is_fatal = inspect_error((...))
  if is_fatal then
    error((...), 0)
  end
  return false, ...
end

local safe = {}

function safe.pcall(...)
  return finish_pcall(pcall(...))
end

function safe.xpcall(f, handler)
  return finish_xpcall(xpcall(f, function(raised)
    local is_fatal, caught = inspect_error(raised)
    if is_fatal then
      return raised
    end
    return handler(caught)
  end))
end

function safe.resume(...)
  return finish_resume(resume(...))
end

function safe.create(f)
  charge_coroutine()
  return create(f)
end

function safe.wrap(f)
  charge_coroutine()
  return wrap(f)
end

-- Lua doesn't verify bytecode, so crafted bytecode could escape the sandbox.
function safe.loadstring(text, name)
  if type(text) == "string" and byte(text, 1) == 27 then
    return nil, "compiled code is not loaded: give the text"
  end
  before_compiling(text, name)
  return loadstring(text, name or text)
end

-- The reader is drained before the parser starts: a garbage collection in the reader would free objects that the
-- parser still uses (CVE-2025-49844).
function safe.load(reader, name)
  if type(reader) ~= "function" then
    error("bad argument #1 to 'load' (function expected, got " .. type(reader) .. ")", 2)
  end
  local pieces = {}
  while true do
    local piece = reader()
    if piece == nil or piece == "" then
      break
    end
    if type(piece) ~= "string" then
      return nil, "reader function must return a string"
    end
    pieces[#pieces + 1] = piece
  end
  return safe.loadstring(concat(pieces), name or "=(load)")
end

function safe.unpack(...)
  local list, first, last = ...
  -- Fast path: unpacking all of a short list needs no range check and no extra charge.
  if first == nil and last == nil and type(list) == "table" and #list <= 32 then
    return unpack(list)
  end
  return unpack_range(...)
end

-- Callbacks of `table.sort` and `table.foreach`: the instruction hook runs only in Lua functions.
function safe.less(a, b)
  return a < b
end

function safe.hooked(callback)
  return function(a, b)
    return callback(a, b)
  end
end

-- The iterator of `string.gmatch`. `progress` is an array whose only element is the next position.
function safe.iterator(step, text, pattern, progress)
  return function()
    return step(text, pattern, progress)
  end
end

return safe
