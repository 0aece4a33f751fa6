// Masks each run of 13 or more digits, except for the last `keep` digits.

package main

import (
	"bytes"

	"example.com/mask-cards/millrace"
)

type config struct {
	Keep uint8
}

// mask leaves a tombstone as it is, because a nil value has no digits.
func mask(record *millrace.Record, c *config) error {
	value := record.Value()
	var masked []byte
	for start := 0; start < len(value); start++ {
		end := start
		for end < len(value) && '0' <= value[end] && value[end] <= '9' {
			end++
		}
		if end-start >= 13 {
			if masked == nil {
				masked = bytes.Clone(value)
			}
			for at := start; at < end-int(c.Keep); at++ {
				masked[at] = '*'
			}
		}
		start = end
	}
	if masked != nil {
		record.SetValue(masked)
	}
	return nil
}

func init() { millrace.Transform(mask) }

// The broker does not call main.
func main() {}
