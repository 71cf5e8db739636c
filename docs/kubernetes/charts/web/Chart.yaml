apiVersion: v2
name: web
description: A web service that counts its visits in the database
version: 1.0.0
