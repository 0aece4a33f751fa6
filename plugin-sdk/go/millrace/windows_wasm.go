// The imports of windows.wit. Only the methods of Windows refer to them, so the linker leaves them out of other plugins.

package millrace

import (
	"errors"
	"runtime"
	"unsafe"
)

//go:wasmimport millrace:plugin/windows@0.1.1 declare
func hostDeclare(config string, result unsafe.Pointer)

//go:wasmimport millrace:plugin/windows@0.1.1 begin-add
func hostBeginAdd(key string, time int64, index uint32, result unsafe.Pointer)

//go:wasmimport millrace:plugin/windows@0.1.1 finish-add
func hostFinishAdd(values unsafe.Pointer, count uint32)

//go:wasmimport millrace:plugin/windows@0.1.1 take-closed
func hostTakeClosed(result unsafe.Pointer)

// outcome is a result<list, string>. It is not on a stack, because that may move during a call.
var outcome struct {
	isError bool
	list    list
}

type hostMerge struct {
	isWindow   bool
	start, end int64
	stored     list
}

type hostWindow struct {
	key        list
	start, end int64
	value      list
}

func outcomeError() error {
	if !outcome.isError {
		return nil
	}
	return errors.New(string(lift[byte](outcome.list)))
}

func declareWindows(config []byte) error {
	defer release(arguments.used)
	hostDeclare(string(config), unsafe.Pointer(&outcome))
	return outcomeError()
}

func beginAdd(key []byte, time int64) (merges []merge, err error) {
	defer release(arguments.used)
	if hostBeginAdd(string(key), time, uint32(position), unsafe.Pointer(&outcome)); outcome.isError {
		return nil, outcomeError()
	}
	for _, found := range lift[hostMerge](outcome.list) {
		var stored [][]byte
		for _, value := range lift[list](found.stored) {
			stored = append(stored, owned(value))
		}
		merges = append(merges, merge{found.isWindow, found.start, found.end, stored})
	}
	return merges, nil
}

func finishAdd(values [][]byte) {
	lists := make([]list, len(values))
	for i, value := range values {
		lists[i] = lower(value)
	}
	hostFinishAdd(unsafe.Pointer(unsafe.SliceData(lists)), uint32(len(lists)))
	runtime.KeepAlive(values)
}

func takeClosed() (closed []Window[[]byte], err error) {
	defer release(arguments.used)
	if hostTakeClosed(unsafe.Pointer(&outcome)); outcome.isError {
		return nil, outcomeError()
	}
	for _, found := range lift[hostWindow](outcome.list) {
		closed = append(closed, Window[[]byte]{owned(found.key), found.start, found.end, owned(found.value)})
	}
	return closed, nil
}
