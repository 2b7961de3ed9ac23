# A backup each night, to a volume that the chart makes.
backup: { enabled: true, timeZone: Europe/Berlin, keep: 14, size: 200Gi, storageClass: elsewhere }
crds: { install: false }
