// The driver for franz-go's package sr. See ../../DRIVERS.md.
//
// sr is a client of the registry and writes the frames. It leaves the payloads to other libraries.
package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"os"

	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type command struct {
	Op, Topic, Descriptors, Message string
	Format                          sr.SchemaType
	Schemas                         []struct{ Name, Text string }
	InHeader                        bool `json:"in_header"`
	Value                           json.RawMessage
	Bytes, Header                   []byte
}

var (
	ctx    = context.Background()
	frames sr.ConfluentHeader
	client *sr.Client
)

// must ends the command with the error.
func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// references returns the references of a schema, each after those that it uses, in the form that the parameters ask for.
func references(ctx context.Context, schema sr.Schema) (all []sr.Schema, names []string) {
	for _, reference := range schema.References {
		used := must(client.SchemaByVersion(ctx, reference.Subject, reference.Version)).Schema
		inner, innerNames := references(ctx, used)
		all, names = append(append(all, inner...), used), append(append(names, innerNames...), reference.Name)
	}
	return all, names
}

func avroSchema(schema sr.Schema) (parsed avro.Schema) {
	cache := &avro.SchemaCache{}
	used, _ := references(ctx, schema)
	for _, one := range append(used, schema) {
		parsed = must(avro.ParseWithCache(one.Schema, "", cache))
	}
	return parsed
}

// messageOf finds a message by its indexes, with descriptors that only come from the registry.
func messageOf(ctx context.Context, schema sr.Schema, indexes []int) (message protoreflect.MessageDescriptor) {
	var set descriptorpb.FileDescriptorSet
	used, names := references(ctx, schema)
	names = append(names, "main.proto")
	for at, one := range append(used, schema) {
		var file descriptorpb.FileDescriptorProto
		check(proto.Unmarshal(must(base64.StdEncoding.DecodeString(one.Schema)), &file))
		file.Name = &names[at]
		set.File = append(set.File, &file)
	}
	messages := must(must(protodesc.NewFiles(&set)).FindFileByPath("main.proto")).Messages()
	for _, index := range indexes {
		message = messages.Get(index)
		messages = message.Messages()
	}
	return message
}

// payload returns the bytes of the value, and the indexes of a Protobuf message.
func payload(c *command, schema sr.Schema) (bytes []byte, indexes []int) {
	switch c.Format {
	case sr.TypeAvro:
		var value map[string]any
		check(json.Unmarshal(c.Value, &value))
		for name, field := range value {
			if number, is := field.(float64); is {
				value[name] = int(number)
			}
		}
		return must(avro.Marshal(avroSchema(schema), value)), nil
	case sr.TypeProtobuf:
		var set descriptorpb.FileDescriptorSet
		check(proto.Unmarshal(must(os.ReadFile(c.Descriptors)), &set))
		found := must(must(protodesc.NewFiles(&set)).FindDescriptorByName(protoreflect.FullName(c.Message)))
		message := dynamicpb.NewMessage(found.(protoreflect.MessageDescriptor))
		check(protojson.Unmarshal(c.Value, message))
		for ; found.Parent() != nil; found = found.Parent() {
			indexes = append([]int{found.Index()}, indexes...)
		}
		return must(proto.Marshal(message)), indexes
	}
	return c.Value, nil
}

func write(c *command) any {
	var created sr.SubjectSchema
	var used []sr.SchemaReference
	for at, one := range c.Schemas {
		subject := one.Name
		if at == len(c.Schemas)-1 {
			subject = c.Topic + "-value"
		}
		created = must(client.CreateSchema(ctx, subject, sr.Schema{Schema: one.Text, Type: c.Format, References: used}))
		used = []sr.SchemaReference{{Name: one.Name, Subject: subject, Version: created.Version}}
	}
	bytes, indexes := payload(c, created.Schema)
	if c.InHeader {
		return map[string][]byte{"bytes": bytes, "header": must(frames.AppendEncodeGUID(nil, created.GUID, indexes))}
	}
	return map[string][]byte{"bytes": append(must(frames.AppendEncode(nil, created.ID, indexes)), bytes...)}
}

func read(c *command) (value any) {
	ctx := ctx
	if c.Format == sr.TypeProtobuf {
		ctx = sr.WithParams(ctx, sr.Format("serialized"))
	}
	id, guid, rest, err := frames.DecodeIDOrGUID(append(c.Header, c.Bytes...))
	check(err)
	var schema sr.Schema
	if guid == "" {
		schema = must(client.SchemaByID(ctx, id))
	} else {
		schema = must(client.SchemaByGUID(ctx, guid)).Schema
	}
	switch schema.Type {
	case sr.TypeAvro:
		check(avro.Unmarshal(avroSchema(schema), rest, &value))
		return value
	case sr.TypeProtobuf:
		indexes, rest, err := frames.DecodeIndex(rest, 100)
		check(err)
		message := dynamicpb.NewMessage(messageOf(ctx, schema, indexes))
		check(proto.Unmarshal(rest, message))
		return json.RawMessage(must(protojson.Marshal(message)))
	}
	return json.RawMessage(rest)
}

func answer(c *command) (answer map[string]any) {
	defer func() {
		if failure := recover(); failure != nil {
			answer = map[string]any{"error": failure.(error).Error()}
		}
	}()
	return map[string]any{"ok": map[string]func(*command) any{"write": write, "read": read}[c.Op](c)}
}

func main() {
	client = must(sr.NewClient(sr.URLs(os.Args[1])))
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for in.More() {
		var c command
		check(in.Decode(&c))
		check(out.Encode(answer(&c)))
	}
}
