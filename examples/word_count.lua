#!lua name=word_count
-- Finds the most frequent words in all strings of a database:
--
--   sihai job run examples/word_count.lua count_words TYPE string COMBINE add_counts MERGE top_words ARGS 10

-- Gets a page of keys, and returns how often each word occurs in their values.
local function count_words(keys)
  local counts = {}
  for _, key in ipairs(keys) do
    for word in string.gmatch(string.lower(redis.call('GET', key)), '%a+') do
      counts[word] = (counts[word] or 0) + 1
    end
  end
  return counts
end

-- Folds a list of such tables into one.
local function add_counts(partials)
  local sums = {}
  for _, counts in ipairs(partials) do
    for word, count in pairs(counts) do
      sums[word] = (sums[word] or 0) + count
    end
  end
  return sums
end

-- Makes the result: a list of words with their counts.
local function top_words(partials, arguments)
  local sums, words = add_counts(partials), {}
  for word in pairs(sums) do table.insert(words, word) end
  table.sort(words, function(a, b) return sums[a] > sums[b] or sums[a] == sums[b] and a < b end)
  local result = {}
  for rank = 1, math.min(#words, tonumber(arguments[1] or 10)) do
    result[rank] = words[rank] .. ' ' .. sums[words[rank]]
  end
  return result
end

redis.register_function{function_name = 'count_words', callback = count_words, flags = {'no-writes'}}
redis.register_function{function_name = 'add_counts', callback = add_counts, flags = {'no-writes'}}
redis.register_function{function_name = 'top_words', callback = top_words, flags = {'no-writes'}}
