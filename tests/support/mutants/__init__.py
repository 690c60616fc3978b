"""Hunts for known bugs of proconsul (`splitbrain.impl.bugs`), by what a check has to find them.

`catalogue` says what finds each in whole agents; `grounds` are the situations in which bare cores are put
to the test, and `hunting` says which bug is to be found where. `client` is an adapter that has a bug itself.
"""
