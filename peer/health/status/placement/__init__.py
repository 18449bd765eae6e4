"""Shows which peers store which data, and changes the ring. Start at `ringview`.

ringview    lists the owners of every partition for the API
lookup      finds the peers that store one object, and the copies that they hold
ringadmin   plans and makes the changes of the ring that operators ask for
outlook     adds to such a plan how full the peers get, and what may fail
rezoning    moves a disk into the zone of the machine on which it now runs
"""
