// Values in the canonical ABI of the component model: a list or a string is an address and a length.

package connector

import (
	"strings"
	"unsafe"
)

type list struct{ address, length uint32 }

type optionalList struct {
	isSome bool
	list   list
}

// lent has all that the broker reads after a call, so that the garbage collector keeps it until the next one.
var lent []unsafe.Pointer

// lift returns a view of what the host has passed. It is valid until release.
func lift[T any](from list) []T {
	if from.length == 0 {
		return nil
	}
	return unsafe.Slice((*T)(unsafe.Add(nil, from.address)), from.length)
}

func liftText(from list) string { return string(lift[byte](from)) }

func lower[T any](slice []T) list {
	start := unsafe.Pointer(unsafe.SliceData(slice))
	if len(slice) == 0 {
		return list{}
	}
	lent = append(lent, start)
	return list{uint32(uintptr(start)), uint32(len(slice))}
}

func lowerText(text string) list { return lower([]byte(strings.ToValidUTF8(text, "?"))) }

// arguments is the memory for what the host passes. It is outside Go's heap: an allocation there may start the garbage
// collector, which reads the clock, and the component model forbids that while the host passes values.
var arguments struct {
	start      unsafe.Pointer
	used, size uintptr
	isReady    bool
}

func init() { arguments.isReady = true }

// release lets the host overwrite all that it has passed, except for the first bytes.
func release(kept uintptr) { arguments.used = min(arguments.used, kept) }

// reserveStack must precede an import that returns a list. The host then calls allocate on the stack of this goroutine,
// which must not grow there, because that is an allocation, too.
//
//go:noinline
func reserveStack() {
	var room [1024]byte
	touch(&room)
}

//go:noinline
func touch(room *[1024]byte) { room[0] = 1 }

//go:linkname sbrk runtime.sbrk
func sbrk(size uintptr) unsafe.Pointer

// The host only allocates, because strings are UTF-8 on both sides.
//
//go:wasmexport cabi_realloc
func allocate(_, _, _, bytes uint32) unsafe.Pointer {
	size := (uintptr(bytes) + 7) &^ 7
	if !arguments.isReady {
		// The adapter for WASI allocates its stack and its state while Go's runtime starts, and keeps them.
		return grow(size)
	}
	if arguments.used+size >= arguments.size {
		arguments.size = max(2*arguments.size, size+64<<10)
		arguments.start, arguments.used = grow(arguments.size), 0
	}
	arguments.used += size
	return unsafe.Add(arguments.start, arguments.used-size)
}

func grow(size uintptr) unsafe.Pointer {
	start := sbrk(size)
	if start == nil {
		panic("out of memory")
	}
	return start
}
