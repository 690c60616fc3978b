"""The adapter for RabbitMQ."""

from splitbrain.harness.systems.rabbitmq.adapter import RabbitMQ as RabbitMQ
