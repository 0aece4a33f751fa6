"""What the drivers beside this package share. It needs only Linux and the standard library.

  processes   starts programs in a temporary directory, and ensures that they end with the driver
  cluster     Millrace nodes as such processes
  ports       free ports on loopback
  waiting     waits for conditions
  web         HTTP requests
  proxy       the base of the HTTP proxies that watch, delay or refuse the requests of a broker

A driver that is started by its path must add the parent of this package to `sys.path`.
"""
