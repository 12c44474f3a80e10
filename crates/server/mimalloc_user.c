/* mimalloc, with two changes that no flag can make. */

#define _DEFAULT_SOURCE
#include "mimalloc.h"
#include "mimalloc/types.h"

/* mimalloc sets a full page aside, and takes the page back when one of its blocks is freed, but by default only
   for blocks of up to 20 KiB. It finds other pages again through their arena. Under `ulimit -d` there are no
   arenas, so the holes that evictions leave among larger values would never be reused (`medium-values`). */
#undef MI_MAX_RECLAIM_OBJ_SIZE
#define MI_MAX_RECLAIM_OBJ_SIZE MI_LARGE_MAX_OBJ_SIZE

/* mimalloc hands out all free blocks of a page before it reuses a block, so the next block is rarely in the CPU
   cache. An allocation therefore prefetches the block that the next allocation of its size will get. */
#include "mimalloc/alloc/page.h"
static inline mi_block_t* prefetched(mi_block_t* block) {
  mi_prefetch_write(block);
  return block;
}
#define mi_block_decode(...) prefetched(mi_block_decode(__VA_ARGS__))

#include "static.c"
