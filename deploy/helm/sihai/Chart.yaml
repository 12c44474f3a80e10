apiVersion: v2
name: sihai
description: A distributed database that speaks the Redis protocol
version: 0.5.0-dev
appVersion: 0.5.0-dev
