"""Support the programs and scripts that users exported from imagegen 0.2.0 as templates.

`frozen/` has those files. They are data, not modules: do not edit or import them. The modules
adapt today's values to them, and warn about their faults. Other packages check
`Templates.has_old_programs` to choose between these programs and `imagegen.on_member`.
"""
