//go:build !wasm

package millrace

// Without a broker, a test calls the plugin's function with a State of its own.
func registerAggregate(func(*Record, State) error) {}
