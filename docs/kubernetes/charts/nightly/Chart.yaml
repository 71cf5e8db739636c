apiVersion: v2
name: nightly
description: A job that files the day's visits and resets the counter
version: 1.0.0
