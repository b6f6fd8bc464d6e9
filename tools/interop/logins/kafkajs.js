// Sends and receives a record with kafkajs for each login in the JSON array on standard input. Prints the array of the outcomes:
// the value that was received, or the error.
const fs = require("node:fs");
const { Kafka, logLevel } = require("kafkajs");

async function exchange({ address, protocol, mechanism, user, secret, authority, key, topic }) {
  const identity = key ? { key: fs.readFileSync(key), cert: fs.readFileSync(key) } : {};
  const ssl = protocol.endsWith("SSL") && { ca: fs.readFileSync(authority), ...identity };
  const sasl = mechanism
    ? { mechanism, username: user, password: secret, oauthBearerProvider: async () => ({ value: secret }) }
    : undefined;
  const kafka = new Kafka({
    brokers: [address], ssl, sasl, logLevel: logLevel.NOTHING, connectionTimeout: 60000, authenticationTimeout: 60000,
    retry: { retries: 10 },
  });
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic, messages: [{ value: topic }] });
  const consumer = kafka.consumer({ groupId: topic });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  return new Promise((resolve, reject) => {
    consumer.run({ eachMessage: async ({ message }) => resolve(message.value.toString()) }).catch(reject);
  });
}

const logins = JSON.parse(fs.readFileSync(0, "utf8"));
Promise.all(logins.map((login) => exchange(login).catch(String))).then((outcomes) => {
  process.stdout.write(JSON.stringify(outcomes), () => process.exit(0));
});
