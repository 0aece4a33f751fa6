package millrace

// A Timer has fired, and is no longer set.
type Timer struct {
	Key []byte
	// Time is the time for which it was set.
	Time  int64
	Value []byte
}

// UseTimers gives an aggregate timers by record time. Call it once, from the Validate method of the config. They are stored in the state, with
// keys that begin with "timer/" and "timers/". They need a broker or "millrace plugin test": in go test, they never fire.
//
// Timers fire in the order of time and key, before the record that advances the stream time to them. The function can use the state and set
// timers. For each result, it changes the record and calls [Record.Emit]. The record has the timer's key and time, a nil value and no headers.
// An error stops the plugin under every fault policy.
func UseTimers(fire func(Timer, *Record, State) error) { useTimers(fire) }

// SetTimer sets the timer of a key, and replaces the one that it has. It fails if the time is negative, if key and value together have more
// than 64 KiB, or if a timer fires and the time is not after its own.
func SetTimer(key []byte, time int64, value []byte) error { return setTimer(key, time, value) }

// CancelTimer removes the timer of a key, if it has one.
func CancelTimer(key []byte) { cancelTimer(key) }
