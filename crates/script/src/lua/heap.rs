//! The allocator of Lua's heap. It counts the bytes in use, and refuses to grow the heap beyond a limit.

use super::Shared;
use std::alloc::{self, Layout};
use std::cell::Cell;
use std::ffi::c_void;
use std::ptr;

/// The alignment of Lua's objects (`L_Umaxalign`).
const ALIGNMENT: usize = 8;

/// The size of a state's heap, and its limit.
pub(super) struct Heap {
    pub used: Cell<usize>,
    pub limit: Cell<usize>,
    /// Whether the limit has made an allocation fail.
    pub has_refused: Cell<bool>,
}

impl Default for Heap {
    fn default() -> Self {
        Self { used: Cell::new(0), limit: Cell::new(usize::MAX), has_refused: Cell::new(false) }
    }
}

impl Heap {
    /// True if `bytes` more are within the limit.
    #[inline]
    pub fn has_room(&self, bytes: usize) -> bool {
        self.used.get().saturating_add(bytes) <= self.limit.get()
    }

    /// Runs `step`, in which no allocation of a possible size fails.
    #[inline]
    pub fn without_limit<T>(&self, step: impl FnOnce() -> T) -> T {
        let limit = self.limit.replace(usize::MAX);
        let result = step();
        self.limit.set(limit);
        result
    }
}

/// Lua's `lua_Alloc`: allocates, resizes or frees a block. Shrinking never fails, as Lua requires.
///
/// # Safety
/// `shared` points to a `Shared`. `block` is null with an `old_size` of 0, or a block of `old_size` bytes
/// from this function.
pub(super) unsafe extern "C" fn reallocate(
    shared: *mut c_void,
    block: *mut c_void,
    old_size: usize,
    new_size: usize,
) -> *mut c_void {
    // SAFETY: the caller's promise.
    let heap = unsafe { &(*shared.cast::<Shared>()).heap };
    let Ok(layout) = Layout::from_size_align(new_size, ALIGNMENT) else { return ptr::null_mut() };
    if new_size > old_size && !heap.has_room(new_size - old_size) {
        heap.has_refused.set(true);
        return ptr::null_mut();
    }
    heap.used.set(heap.used.get() - old_size + new_size);
    // SAFETY: a block that isn't null was allocated with `old_layout`, and no size of 0 is requested.
    let resized = unsafe {
        let old_layout = Layout::from_size_align_unchecked(old_size, ALIGNMENT);
        match (block.is_null(), new_size) {
            (true, 0) => return ptr::null_mut(),
            (false, 0) => {
                alloc::dealloc(block.cast(), old_layout);
                return ptr::null_mut();
            }
            (true, _) => alloc::alloc(layout),
            (false, _) => alloc::realloc(block.cast(), old_layout, new_size),
        }
    };
    if resized.is_null() {
        alloc::handle_alloc_error(layout);
    }
    resized.cast()
}
