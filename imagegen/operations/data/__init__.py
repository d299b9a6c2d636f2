"""Save, restore and compact the data of a cluster."""
