apiVersion: v2
name: walbraid
description: One stream of PostgreSQL replication through Kafka
type: application
version: 0.8.0
appVersion: 0.8.0
