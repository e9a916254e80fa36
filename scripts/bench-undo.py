#!/usr/bin/env python3
from bench import main

main("undo")
