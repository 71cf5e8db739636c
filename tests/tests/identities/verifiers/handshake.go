// Handshake connects to HOST PORT once with each CA file, and prints the file's name with "ok" or the error.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"time"
)

func handshake(address, caFile string) error {
	text, err := os.ReadFile(caFile)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return fmt.Errorf("no certificate in %s", caFile)
	}
	dialer := net.Dialer{Timeout: 30 * time.Second}
	connection, err := tls.DialWithDialer(&dialer, "tcp", address, &tls.Config{RootCAs: roots})
	if err != nil {
		return err
	}
	return connection.Close()
}

func main() {
	for _, caFile := range os.Args[3:] {
		if err := handshake(net.JoinHostPort(os.Args[1], os.Args[2]), caFile); err != nil {
			fmt.Println(caFile, err)
		} else {
			fmt.Println(caFile, "ok")
		}
	}
}
