apiVersion: v2
name: extension
description: One pod that is an admission webhook, a conversion webhook, an aggregated API server and a client of the API.
version: 1.0.0
