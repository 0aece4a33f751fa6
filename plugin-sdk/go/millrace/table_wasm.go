// The imports of table.wit and table-history.wit. The linker leaves each out of a plugin that does not call it.

package millrace

import (
	"errors"
	"unsafe"
)

//go:wasmimport millrace:plugin/table@0.1.1 get
func hostLookUp(key string, result unsafe.Pointer)

//go:wasmimport millrace:plugin/table-history@0.1.1 get-at
func hostLookUpAt(key string, time int64, result unsafe.Pointer)

// earlierRow is a result<option<list>, string>. Its words are the option, or the string. It is not on a stack, because that may move.
var earlierRow struct {
	isError bool
	words   [3]uint32
}

func lookUp(key []byte) []byte {
	defer release(arguments.used)
	if hostLookUp(string(key), unsafe.Pointer(&returned)); !returned.isSome {
		return nil
	}
	return owned(returned.list)
}

func lookUpAt(key []byte, time int64) ([]byte, error) {
	defer release(arguments.used)
	hostLookUpAt(string(key), time, unsafe.Pointer(&earlierRow))
	switch payload := earlierRow.words; {
	case earlierRow.isError:
		return nil, errors.New(string(lift[byte](list{payload[0], payload[1]})))
	case byte(payload[0]) == 0:
		return nil, nil
	default:
		return owned(list{payload[1], payload[2]}), nil
	}
}
