/* mimalloc, with one setting that no flag can change. */

#define _DEFAULT_SOURCE
#include "mimalloc.h"
#include "mimalloc/types.h"

/* mimalloc sets a full page aside, and takes the page back when one of its blocks is freed, but by default only
   for blocks of up to 20 KiB. It finds other pages again through their arena. Under `ulimit -d` there are no
   arenas, so the holes that evictions leave among larger values would never be reused (`medium-values`). */
#undef MI_MAX_RECLAIM_OBJ_SIZE
#define MI_MAX_RECLAIM_OBJ_SIZE MI_LARGE_MAX_OBJ_SIZE

#include "static.c"
