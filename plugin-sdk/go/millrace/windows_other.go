//go:build !wasm

package millrace

import "errors"

var errNoWindows = errors.New("windows are in the broker; test them with `millrace plugin test`")

func declareWindows([]byte) error { return errNoWindows }

func beginAdd([]byte, int64) ([]merge, error) { return nil, errNoWindows }

func finishAdd([][]byte) {}

func takeClosed() ([]Window[[]byte], error) { return nil, errNoWindows }
