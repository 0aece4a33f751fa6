package millrace

// An Identity is a client: the producer at the stage produce, or the consumer of a view.
type Identity struct {
	// Principal is as ACLs name it, such as "User:alice". That of a client which has not authenticated is "User:ANONYMOUS".
	Principal string
	// Name is the principal without its type.
	Name string
	// Groups has the names of its groups without "Group:", in ascending order.
	Groups []string
}

var caller struct {
	isWanted, isIntroduced bool
	client                 *Identity
}

// UseCaller declares that a filter or a transform uses [Caller]. Call it from init, or from the Validate method of the config. wit/world.wit
// needs the line "export millrace:plugin/caller@0.1.1;". Each caller then gets instances of its own, and its own results of a view.
func UseCaller() { caller.isWanted = true }

// Caller returns who calls, or nil if no user calls, as for the outputs of plugins, source connectors and redrives. Anybody may have written
// those records. It panics without [UseCaller], and while the config is read.
func Caller() *Identity {
	if !caller.isIntroduced {
		panic("the caller is known only after the config is read, and with millrace.UseCaller")
	}
	return caller.client
}

// SetCaller sets the result of [Caller] in a unit test.
func SetCaller(client *Identity) { caller.isIntroduced, caller.client = true, client }
