package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"strings"
)

// access is what masters may ask of the framework: TLS, and a credential.
type access struct {
	tls               *tls.Config
	principal, secret string
}

func (a *access) readAuthorities(file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	a.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	if !a.tls.RootCAs.AppendCertsFromPEM(text) {
		return fmt.Errorf("%s: expected certificates", file)
	}
	return nil
}

func (a *access) readCredential(file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	words := strings.Fields(string(text))
	if len(words) != 2 {
		return fmt.Errorf("%s: expected a principal and a secret", file)
	}
	a.principal, a.secret = words[0], words[1]
	return nil
}

func (a access) apply(request *http.Request) *http.Request {
	request = request.Clone(request.Context())
	if a.tls != nil {
		request.URL.Scheme = "https"
	}
	if a.principal != "" {
		request.SetBasicAuth(a.principal, a.secret)
	}
	return request
}

// RoundTrip sends a request on a connection of its own.
func (a access) RoundTrip(request *http.Request) (*http.Response, error) {
	transport := http.Transport{TLSClientConfig: a.tls, DisableKeepAlives: true}
	return transport.RoundTrip(a.apply(request))
}
