// Does the same as function.rs.

package main

import (
	"encoding/json"
	"errors"

	"example.com/swap/millrace"
)

type config struct{ Suffix string }

func choose(choice int, integers []int64, decimal json.Number, float float64, text *string, c *config) (any, error) {
	for choice == 5 {
	}
	if choice == 0 {
		return nil, errors.New("no such choice")
	}
	var sum int64
	for _, integer := range integers {
		sum += integer
	}
	if text != nil {
		*text += c.Suffix
	}
	return []any{sum, decimal, -float, text}[choice-1], nil
}

func init() { millrace.FunctionWithConfig[config](choose) }

func main() {}
