"""AMQP 0-9-1, the protocol of RabbitMQ (https://www.rabbitmq.com/amqp-0-9-1-reference).

A connection multiplexes numbered *channels*; channel 0 stands for the connection itself. Both sides send *methods*,
such as `basic.publish`. A method that carries a message is followed by its *content*: a header frame and body frames.

- `codec` splits a stream into frames, and decodes methods with pamqp.
- `writer` forwards, drops and inserts frames without breaking up a frame or a message.
- `channel` holds the state of a channel, and renumbers publisher confirms.
- `session` tracks the login, the channels and the consumers of a connection.
- `calls` describes methods as calls.
- `errors` builds the methods with which RabbitMQ reports errors.
- `filter` relays a connection, reports its calls, and lets toxics act on it.
"""
