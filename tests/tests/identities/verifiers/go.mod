module mesoraft/handshake

go 1.27
