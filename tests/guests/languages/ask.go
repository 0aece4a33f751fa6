// Does the same as tests/guests/ask-service.

package main

import (
	"fmt"

	"example.com/ask/millrace"
)

type config struct{ URL, Token string }

func ask(record *millrace.Record, http millrace.HTTP, c *config) error {
	request := millrace.Request{Method: "POST", URL: c.URL, Headers: map[string]string{"x-token": c.Token}, Body: record.Value()}
	response, err := http.Do(request)
	if request.URL = response.Headers["location"]; request.URL != "" {
		response, err = http.Do(request)
	}
	if response.Status == 404 {
		record.Drop()
	}
	record.SetValue(fmt.Appendf(nil, "%d %s", response.Status, response.Body))
	return err
}

func init() { millrace.TransformHTTP(ask) }

func main() {}
