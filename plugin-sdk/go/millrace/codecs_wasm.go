// The imports of codecs.wit. The linker leaves them out of a plugin that has no Codec.

package millrace

import "unsafe"

//go:wasmimport millrace:plugin/codecs@0.1.1 parse
func hostParse(config string, result unsafe.Pointer)

//go:wasmimport millrace:plugin/codecs@0.1.1 validate
func hostValidate(codec uint32, bytes string, result unsafe.Pointer)

//go:wasmimport millrace:plugin/codecs@0.1.1 decode
func hostDecode(codec uint32, bytes string, result unsafe.Pointer)

//go:wasmimport millrace:plugin/codecs@0.1.1 encode
func hostEncode(codec uint32, json string, result unsafe.Pointer)

func parseSchema(schema []byte) (uint32, error) {
	defer release(arguments.used)
	hostParse(string(schema), unsafe.Pointer(&outcome))
	// A result<u32, string> has its number where a list has its address.
	return outcome.list.address, outcomeError()
}

func validateWith(codec uint32, bytes []byte) error {
	defer release(arguments.used)
	hostValidate(codec, string(bytes), unsafe.Pointer(&outcome))
	return outcomeError()
}

func decodeWith(codec uint32, bytes []byte) ([]byte, error) {
	defer release(arguments.used)
	hostDecode(codec, string(bytes), unsafe.Pointer(&outcome))
	return outcomeBytes()
}

func encodeWith(codec uint32, json []byte) ([]byte, error) {
	defer release(arguments.used)
	hostEncode(codec, string(json), unsafe.Pointer(&outcome))
	return outcomeBytes()
}

func outcomeBytes() ([]byte, error) {
	if outcome.isError {
		return nil, outcomeError()
	}
	return owned(outcome.list), nil
}
