apiVersion: v2
name: database
description: Redis with its data on a volume
version: 1.0.0
