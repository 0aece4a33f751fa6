// Swaps key and value, reverses the headers and adds one, and increments the timestamp. The timestamps 1 to 5 ask for other answers.

package main

import (
	"errors"
	"slices"

	"example.com/swap/millrace"
)

type config struct {
	Nested any
	Suffix string
}

func init() {
	millrace.Transform(func(record *millrace.Record, c *config) error {
		switch record.Timestamp() {
		case 1:
			return nil
		case 5:
			record.Drop()
			record.Emit()
			defer record.Emit()
		case 2:
			record.SetHeaders(nil)
			return nil
		}
		key, headers := slices.Clone(record.Key()), record.Headers()
		record.SetKey(slices.Clone(record.Value()))
		record.SetValue(key)
		slices.Reverse(headers)
		record.SetHeaders(append(headers, millrace.Header{Name: "suffix", Value: []byte(c.Suffix)}))
		switch record.Timestamp() {
		case 3:
			record.Drop()
		case 4:
			return errors.New(c.Suffix)
		}
		record.SetTimestamp(record.Timestamp() + 1)
		return nil
	})
}

func main() {}
