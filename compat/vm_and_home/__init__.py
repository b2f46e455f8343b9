"""What test_tutorial.py does on the tutorial's cluster, besides following the page."""
