package millrace

// LookUp returns the last value of a key in the compacted topic that the attachment names as its table, or nil. A nil key has no value. Plugins
// of every kind can call it, but not while they are configured.
func LookUp(key []byte) []byte {
	if key == nil {
		return nil
	}
	return lookUp(key)
}

// LookUpAt returns the value that a key had at a time, or nil. The table needs a history. It fails if that does not reach back far enough; the
// plugin should then reject the record with the error.
func LookUpAt(key []byte, time int64) ([]byte, error) {
	if key == nil {
		return nil, nil
	}
	return lookUpAt(key, time)
}
