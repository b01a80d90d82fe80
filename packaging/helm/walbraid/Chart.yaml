apiVersion: v2
name: walbraid
description: One stream of PostgreSQL replication through Kafka
type: application
version: 0.7.0
appVersion: 0.7.0
