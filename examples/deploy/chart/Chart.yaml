apiVersion: v2
name: ringdove
description: A distributed in-memory key/value store for Redis clients
type: application
version: 0.6.0
appVersion: 0.6.0
