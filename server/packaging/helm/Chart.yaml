apiVersion: v2
name: bailiwick
description: A cluster of Bailiwick, a durable, replicated, Redis-compatible server
type: application
version: 0.4.0
appVersion: "0.4.0"
