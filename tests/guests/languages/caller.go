// Appends the principal, the name and the groups of the caller to the value.

package main

import (
	"errors"
	"strings"

	"example.com/asks/millrace"
)

func init() {
	millrace.UseCaller()
	millrace.Transform(func(record *millrace.Record, _ *struct{}) error {
		caller := millrace.Caller()
		if caller == nil {
			return errors.New("nobody")
		}
		words := append([]string{string(record.Value()), caller.Principal, caller.Name}, caller.Groups...)
		record.SetValue([]byte(strings.Join(words, " ")))
		return nil
	})
}

func main() {}
