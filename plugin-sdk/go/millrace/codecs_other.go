//go:build !wasm

package millrace

import "errors"

var errNoCodecs = errors.New("the codecs are in the broker; test them with `millrace plugin test`")

func parseSchema([]byte) (uint32, error) { return 0, errNoCodecs }

func validateWith(uint32, []byte) error { return errNoCodecs }

func decodeWith(uint32, []byte) ([]byte, error) { return nil, errNoCodecs }

func encodeWith(uint32, []byte) ([]byte, error) { return nil, errNoCodecs }
