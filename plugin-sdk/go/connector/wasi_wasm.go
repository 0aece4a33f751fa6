// The imports of wit/deps/wasi.wit. The linker leaves them out of a connector that does not dial. The world of one that
// does needs `include wasi:sockets/imports@0.2.0;`.

package connector

import (
	"encoding/binary"
	"unsafe"
)

// A handle stands for a resource of the host.
type handle uint32

// The cases of ip-address-family.
const familyIPv4, familyIPv6 = 0, 1

// An errorCode is a case of error-code in wasi:sockets/network.
type errorCode uint8

const timedOut, wouldBlock errorCode = 5, 8

var errorTexts = [...]string{
	"unknown error", "access denied", "not supported", "invalid argument", "out of memory", "timed out",
	"another operation is in progress", "no operation is in progress", "operation would block", "invalid state",
	"too many sockets", "address not available", "address in use", "host unreachable", "connection refused",
	"connection reset", "connection aborted", "datagram too large", "no such host", "temporary failure of the resolver",
	"permanent failure of the resolver",
}

func (c errorCode) Error() string { return errorTexts[c] }
func (c errorCode) Timeout() bool { return c == timedOut }

// A replyArea has the result of the last import. The first byte of a result says whether it is an error, and its
// payload follows at the alignment of its type.
type replyArea struct {
	_     [0]uint64
	bytes [24]byte
}

// reply is not on a stack, because that may move during a call.
var reply replyArea

func (r *replyArea) pointer() unsafe.Pointer { return unsafe.Pointer(r) }
func (r *replyArea) isError() bool           { return r.bytes[0] != 0 }
func (r *replyArea) word(at int) uint32      { return binary.LittleEndian.Uint32(r.bytes[at:]) }
func (r *replyArea) handle(at int) handle    { return handle(r.word(at)) }
func (r *replyArea) list(at int) list        { return list{r.word(at), r.word(at + 4)} }

//go:wasmimport wasi:sockets/instance-network@0.2.0 instance-network
func instanceNetwork() handle

//go:wasmimport wasi:sockets/network@0.2.0 [resource-drop]network
func dropNetwork(network handle)

//go:wasmimport wasi:sockets/ip-name-lookup@0.2.0 resolve-addresses
func resolveAddresses(network handle, name string, reply unsafe.Pointer)

//go:wasmimport wasi:sockets/ip-name-lookup@0.2.0 [method]resolve-address-stream.resolve-next-address
func resolveNextAddress(stream handle, reply unsafe.Pointer)

//go:wasmimport wasi:sockets/ip-name-lookup@0.2.0 [method]resolve-address-stream.subscribe
func subscribeAddressStream(stream handle) handle

//go:wasmimport wasi:sockets/ip-name-lookup@0.2.0 [resource-drop]resolve-address-stream
func dropAddressStream(stream handle)

//go:wasmimport wasi:sockets/tcp-create-socket@0.2.0 create-tcp-socket
func createSocket(family uint32, reply unsafe.Pointer)

//go:wasmimport wasi:sockets/tcp@0.2.0 [method]tcp-socket.start-connect
func startConnect(socket, network handle, family, port, a, b, c, d, e, f, g, h, i, j uint32, reply unsafe.Pointer)

//go:wasmimport wasi:sockets/tcp@0.2.0 [method]tcp-socket.finish-connect
func finishConnect(socket handle, reply unsafe.Pointer)

//go:wasmimport wasi:sockets/tcp@0.2.0 [method]tcp-socket.subscribe
func subscribeSocket(socket handle) handle

//go:wasmimport wasi:sockets/tcp@0.2.0 [resource-drop]tcp-socket
func dropSocket(socket handle)

//go:wasmimport wasi:io/streams@0.2.0 [method]input-stream.read
func readInput(stream handle, length uint64, reply unsafe.Pointer)

//go:wasmimport wasi:io/streams@0.2.0 [method]input-stream.subscribe
func subscribeInput(stream handle) handle

//go:wasmimport wasi:io/streams@0.2.0 [resource-drop]input-stream
func dropInput(stream handle)

//go:wasmimport wasi:io/streams@0.2.0 [method]output-stream.check-write
func checkOutput(stream handle, reply unsafe.Pointer)

//go:wasmimport wasi:io/streams@0.2.0 [method]output-stream.write
func writeOutput(stream handle, bytes unsafe.Pointer, length uint32, reply unsafe.Pointer)

//go:wasmimport wasi:io/streams@0.2.0 [method]output-stream.subscribe
func subscribeOutput(stream handle) handle

//go:wasmimport wasi:io/streams@0.2.0 [resource-drop]output-stream
func dropOutput(stream handle)

//go:wasmimport wasi:io/error@0.2.0 [method]error.to-debug-string
func describeError(cause handle, reply unsafe.Pointer)

//go:wasmimport wasi:io/error@0.2.0 [resource-drop]error
func dropError(cause handle)

//go:wasmimport wasi:io/poll@0.2.0 poll
func pollAny(pollables unsafe.Pointer, count uint32, reply unsafe.Pointer)

//go:wasmimport wasi:io/poll@0.2.0 [method]pollable.ready
func pollableReady(pollable handle) bool

//go:wasmimport wasi:io/poll@0.2.0 [resource-drop]pollable
func dropPollable(pollable handle)

//go:wasmimport wasi:clocks/monotonic-clock@0.2.0 subscribe-duration
func subscribeDuration(nanoseconds uint64) handle
