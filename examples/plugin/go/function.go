// A function for queries: `slug('Hello, wide world', 2)` is `hello-wide`.

package main

import (
	"errors"
	"regexp"
	"strings"

	"example.com/my-plugin/millrace"
)

var word = regexp.MustCompile("[A-Za-z0-9]+")

// slug runs for each call. If an argument is null, so is the result, unless the parameter is a pointer. An error rejects the record.
func slug(title string, words int) (string, error) {
	if words < 1 {
		return "", errors.New("a slug needs at least one word")
	}
	return strings.ToLower(strings.Join(word.FindAllString(title, words), "-")), nil
}

func init() { millrace.Function(slug) }

// The broker does not call main.
func main() {}
