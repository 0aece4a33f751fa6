// Stores each record with a value. One without emits and deletes the entries from its key on and before "z".

package main

import "example.com/swap/millrace"

func init() {
	millrace.Aggregate(func(record *millrace.Record, state millrace.State, _ *struct{}) error {
		if record.Value() != nil {
			state.Put(record.Key(), record.Value(), millrace.Never)
			return nil
		}
		for key, value := range state.Scan(record.Key(), []byte("z")) {
			record.SetKey(key)
			record.SetValue(value)
			record.Emit()
			state.Delete(key)
		}
		return nil
	})
}

func main() {}
