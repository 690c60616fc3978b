"""The settings with which Celery documents that no task is lost."""

broker_url = "amqp://guest:guest@broker"
broker_transport_options = {"confirm_publish": True}
result_backend = "redis://results"
result_backend_always_retry = True
result_expires = None
task_acks_late = True
task_reject_on_worker_lost = True
