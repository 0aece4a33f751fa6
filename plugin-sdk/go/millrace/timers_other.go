//go:build !wasm

package millrace

import "errors"

func useTimers(func(Timer, *Record, State) error) {}

func setTimer([]byte, int64, []byte) error {
	return errors.New("timers are in the broker; test them with `millrace plugin test`")
}

func cancelTimer([]byte) {}
