apiVersion: v2
name: shop
description: An ingress, an application, PostgreSQL and Redis, from the images of scripts/images.py.
version: 1.0.0
