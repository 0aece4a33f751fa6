// The application under test.

import { Kafka, logLevel, Partitioners } from "kafkajs";

/** @type {(brokers: string[], value: string) => Promise<void>} */
export async function send(brokers, value) {
	const kafka = new Kafka({ brokers, logLevel: logLevel.NOTHING });
	const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
	await producer.connect();
	await producer.send({ topic: "orders", messages: [{ value }] }).finally(() => producer.disconnect());
}

/** @type {(brokers: string[]) => Promise<string>} */
export async function receive(brokers) {
	const kafka = new Kafka({ brokers, logLevel: logLevel.NOTHING });
	const consumer = kafka.consumer({ groupId: "billing", maxWaitTimeInMs: 50 });
	await consumer.subscribe({ topic: "orders", fromBeginning: true });
	const first = new Promise((resolve, reject) => {
		consumer.run({ eachMessage: async ({ message }) => resolve(String(message.value)) }).catch(reject);
	});
	return first.finally(() => consumer.disconnect());
}
