//go:build !wasm

package millrace

// Table has the rows that [LookUp] and [LookUpAt] find in go test, at any time.
var Table map[string][]byte

func lookUp(key []byte) []byte { return Table[string(key)] }

func lookUpAt(key []byte, _ int64) ([]byte, error) { return lookUp(key), nil }
