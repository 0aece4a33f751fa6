//go:build !wasm

package connector

import "net"

// A unit test uses the network of its machine.
var (
	dial       = new(net.Dialer).DialContext
	lookupHost = net.DefaultResolver.LookupHost
)
