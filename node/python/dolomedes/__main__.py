"""`python -m dolomedes FILE` is a handler with the callbacks of that file."""

from ._worker import main

if __name__ == "__main__":
    main()
