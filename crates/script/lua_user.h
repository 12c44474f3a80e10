/*
 * Three changes to Lua 5.1 for which it has no setting. Every file of Lua includes this one as LUA_USER_H (see
 * build.rs), so they are made by macros, without a copy of Lua. Each has a test in this crate.
 */

/*
 * The string hash. Lua hashes at most 32 bytes of a string, one in every `step`. Similar strings, such as
 * JSON documents that differ in an id, then collide, and creating many takes quadratic time. This makes it
 * hash every byte of a string below 16 KiB, as Redis does. Longer ones are sampled, to keep them cheap.
 *
 * In lstring.c, the name `step` occurs three times: in its declaration, and twice in the hash's loop, where
 * `l` is the length. The two uses are replaced. A further occurrence would be a compile error.
 */
#ifdef lstring_c

#define SIHAI_STEP_0 unused_step
#define SIHAI_STEP_1 ((l >> 14) + 1)
#define SIHAI_STEP_2 SIHAI_STEP_1

#define SIHAI_STEP_PASTE(occurrence) SIHAI_STEP_##occurrence
#define SIHAI_STEP(occurrence) SIHAI_STEP_PASTE(occurrence)
#define step SIHAI_STEP(__COUNTER__)

#endif

/*
 * The cost of operators. The instruction hook counts an operator once, however long its strings are, so a
 * thousand of them can take seconds. Here concatenation, comparison and the coercion to a number advance the
 * hook's count by their bytes, at the rates of limits.rs, but at most to the hook's next call.
 */
#if defined(lvm_c) || defined(lapi_c)

#define SIHAI_CHARGE(count) \
    (L->hookcount = (size_t)L->hookcount > (count) ? L->hookcount - (int)(count) : 1)

/* Selects `call` for a call of a function, and no change for its declaration, which begins with `const`. */
#define SIHAI_PROBE_const ~, SIHAI_UNCHANGED,
#define SIHAI_SECOND(first, second, ...) second
#define SIHAI_SELECT(probe, call) SIHAI_SECOND(probe, call, ~)
#define SIHAI_UNCHANGED(function, a, b) function(a, b)

#define SIHAI_COERCE(function, value, number) \
    (SIHAI_CHARGE(ttisstring(value) ? tsvalue(value)->len / 16 : 0), function(value, number))
#define luaV_tonumber(a, b) SIHAI_SELECT(SIHAI_PROBE_##a, SIHAI_COERCE)(luaV_tonumber, a, b)

#define SIHAI_COMPARE(function, a, b) \
    (SIHAI_CHARGE(((a)->tsv.len < (b)->tsv.len ? (a) : (b))->tsv.len / 16), function(a, b))
#define l_strcmp(a, b) SIHAI_SELECT(SIHAI_PROBE_##a, SIHAI_COMPARE)(l_strcmp, a, b)

/* Only concatenation uses it in these files. */
#undef memcpy
#define memcpy(to, from, bytes) (SIHAI_CHARGE((bytes) / 64), memcpy(to, from, bytes))

#endif

/*
 * The text of an integer. Scripts concatenate ids and times all the time, and `sprintf` takes longer for one
 * than a whole command takes. This writes the integers that "%.14g" shows in full, and leaves the rest to it.
 */
#ifdef lvm_c

static void sihai_number_text(char *text, double number) {
    long long rest = number > -1e14 && number < 1e14 ? (long long)number : 0;
    if (rest == 0 || rest != number) {
        lua_number2str(text, number);
        return;
    }
    if (rest < 0) {
        *text++ = '-';
        rest = -rest;
    }
    for (long long digits = rest; digits > 0; digits /= 10) text++;
    for (*text = 0; rest > 0; rest /= 10) *--text = (char)('0' + rest % 10);
}

#undef lua_number2str
#define lua_number2str sihai_number_text

#endif
