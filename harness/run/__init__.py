"""The run loop: phases, interpreter, recorder and checking."""
