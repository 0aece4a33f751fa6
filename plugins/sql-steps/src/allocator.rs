//! The allocator of the two components. Rows are short-lived, and so are their texts, keys and records. Lists of free
//! blocks in front of the system's allocator make each of these a few instructions. Without them, a count in windows
//! takes a third more time in the component, and a tenth more in all.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ptr;

/// The sizes of listed blocks are multiples of this, which is also their alignment.
const STEP: usize = 16;
const CLASSES: usize = 64;
/// The most free blocks of one size. All lists together keep at most 17 MiB from other uses.
const MOST_FREE: u32 = 512;

#[global_allocator]
static ALLOCATOR: Recycling = Recycling;

thread_local! {
    /// For each size, the first free block and their number. Each begins with a pointer to the next one.
    static FREE: [Cell<(*mut u8, u32)>; CLASSES] = const { [const { Cell::new((ptr::null_mut(), 0)) }; CLASSES] };
}

struct Recycling;

/// Returns the list for a layout, and the layout of all blocks in that list.
#[inline]
fn class_of(layout: Layout) -> Option<(usize, Layout)> {
    let class =
        Some(layout.size().wrapping_sub(1) / STEP).filter(|class| *class < CLASSES && layout.align() <= STEP)?;
    Some((class, Layout::from_size_align((class + 1) * STEP, STEP).ok()?))
}

// SAFETY: Every block is from `System`, with a layout that `class_of` derives from the caller's in the same way each time. A
// block is in a list only while no caller has it, and it is large enough and aligned for a pointer.
unsafe impl GlobalAlloc for Recycling {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some((class, rounded)) = class_of(layout) else { return unsafe { System.alloc(layout) } };
        FREE.with(|lists| match lists[class].get() {
            (_, 0) => unsafe { System.alloc(rounded) },
            (first, count) => {
                lists[class].set((unsafe { first.cast::<*mut u8>().read() }, count - 1));
                first
            }
        })
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some((class, rounded)) = class_of(layout) else { return unsafe { System.dealloc(block, layout) } };
        FREE.with(|lists| match lists[class].get() {
            (_, MOST_FREE) => unsafe { System.dealloc(block, rounded) },
            (first, count) => {
                unsafe { block.cast::<*mut u8>().write(first) };
                lists[class].set((block, count + 1));
            }
        });
    }

    unsafe fn realloc(&self, block: *mut u8, old: Layout, size: usize) -> *mut u8 {
        let new = unsafe { Layout::from_size_align_unchecked(size, old.align()) };
        if class_of(old).is_none() && class_of(new).is_none() {
            return unsafe { System.realloc(block, old, size) };
        }
        let moved = unsafe { self.alloc(new) };
        if !moved.is_null() {
            unsafe { ptr::copy_nonoverlapping(block, moved, old.size().min(size)) };
            unsafe { self.dealloc(block, old) };
        }
        moved
    }
}
