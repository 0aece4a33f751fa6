//go:build !wasm

package millrace

func runAll([]Record, func(int, HTTP)) {}
