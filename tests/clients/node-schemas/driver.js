// The driver for Confluent's serializers in JavaScript. See ../DRIVERS.md.
'use strict'

const fs = require('node:fs')
const readline = require('node:readline')
const confluent = require('@confluentinc/schemaregistry')
const { createFileRegistry, createMutableRegistry, fromBinary, fromJson, toJson } = require('@bufbuild/protobuf')
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt')

const { VALUE } = confluent.SerdeType
const HEADER = '__value_schema_id'

function messageType(command) {
  const files = createFileRegistry(fromBinary(FileDescriptorSetSchema, fs.readFileSync(command.descriptors)))
  return files.getMessage(command.message)
}

// These serializers derive a schema without references from the value, unless they are told to use a registered one.
async function register(client, command) {
  let references = []
  for (const [at, { name, text }] of command.schemas.entries()) {
    const subject = at === command.schemas.length - 1 ? `${command.topic}-value` : name
    const schema = { schemaType: command.format, schema: text, references }
    await client.register(subject, schema, false)
    references = [{ name, subject, version: await client.getVersion(subject, schema, false) }]
  }
}

async function write(client, command) {
  const config = command.in_header ? { schemaIdSerializer: confluent.HeaderSchemaIdSerializer } : {}
  let serializer
  let value = command.value
  if (command.format === 'PROTOBUF') {
    const type = messageType(command)
    const registry = createMutableRegistry(type)
    serializer = new confluent.ProtobufSerializer(client, VALUE, { ...config, registry, autoRegisterSchemas: true })
    value = fromJson(type, value)
  } else {
    await register(client, command)
    const Serializer = command.format === 'AVRO' ? confluent.AvroSerializer : confluent.JsonSerializer
    const validate = command.format === 'JSON' ? { validate: true } : {}
    serializer = new Serializer(client, VALUE, { ...config, ...validate, useLatestVersion: true })
  }
  const headers = {}
  const bytes = await serializer.serialize(command.topic, value, headers)
  return { bytes: bytes.toString('base64'), header: headers[HEADER]?.toString('base64') }
}

async function read(client, command) {
  const headers = command.header ? { [HEADER]: Buffer.from(command.header, 'base64') } : {}
  const deserializer = {
    AVRO: () => new confluent.AvroDeserializer(client, VALUE, {}),
    JSON: () => new confluent.JsonDeserializer(client, VALUE, { validate: true }),
    PROTOBUF: () => new confluent.ProtobufDeserializer(client, VALUE, {}),
  }[command.format]()
  const value = await deserializer.deserialize(command.topic, Buffer.from(command.bytes, 'base64'), headers)
  return command.format === 'PROTOBUF' ? toJson(messageType(command), value) : value
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const command = JSON.parse(line)
    // A new client has nothing in its cache.
    const client = new confluent.SchemaRegistryClient({ baseURLs: [process.argv[2]] })
    const done = { write, read }[command.op](client, command)
    console.log(JSON.stringify(await done.then((ok) => ({ ok }), (error) => ({ error: String(error) }))))
  }
}

main()
