"""The reading wing: judges stored records, and writes reports. It starts and drives no system."""
