"""Imitations of other programs that configure a node's network: their links, routes, rules and sysctls."""
