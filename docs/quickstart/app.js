// One producer and one consumer in a group: sends a record to `orders` and prints what arrives there.
const { Kafka, logLevel } = require('kafkajs')

// kafkajs passes negative timeouts to Node.js, which is harmless but causes a warning since Node.js 24.
process.removeAllListeners('warning')

const brokers = (process.env.KAFKA_BROKERS || 'localhost:9092').split(',')
const kafka = new Kafka({ clientId: 'app', brokers, connectionTimeout: 10000, logLevel: logLevel.ERROR })

const admin = kafka.admin()
const producer = kafka.producer()
// The consumer stops when its last fetch has ended, so a fetch waits at most 500 ms for records.
const consumer = kafka.consumer({ groupId: 'order-group', maxWaitTimeInMs: 500 })

async function createTopic() {
  await admin.connect()
  const topics = await admin.listTopics()
  if (!topics.includes('orders')) await admin.createTopics({ topics: [{ topic: 'orders' }] })
  await admin.disconnect()
}

async function produce() {
  await producer.connect()
  await producer.send({ topic: 'orders', messages: [{ value: 'New Order Created' }] })
  console.log('sent')
}

async function consume() {
  await consumer.connect()
  await consumer.subscribe({ topic: 'orders', fromBeginning: true })
  await consumer.run({
    eachMessage: async ({ topic, partition, message }) => {
      console.log(`received from ${topic}-${partition} at offset ${message.offset}: ${message.value}`)
    },
  })
}

async function stop() {
  await consumer.disconnect()
  await producer.disconnect()
}

process.once('SIGINT', stop)
process.once('SIGTERM', stop)

createTopic()
  .then(produce)
  .then(consume)
  .catch((error) => {
    console.error(error)
    process.exit(1)
  })
