package main

import (
	"flag"
	"os"

	"github.com/coredns/caddy"
	_ "github.com/coredns/coredns/core/dnsserver"
	_ "github.com/coredns/coredns/plugin/errors"
	_ "github.com/coredns/coredns/plugin/kubernetes"
)

// CoreDNS registers a global flag -version, which would hide that of kube-proxy: asked for its version, it would start to work.
func init() {
	others := flag.NewFlagSet(os.Args[0], flag.ExitOnError)
	flag.VisitAll(func(known *flag.Flag) {
		if known.Name != "version" {
			others.Var(known.Value, known.Name, known.Usage)
		}
	})
	flag.CommandLine = others
}

// serveNames runs CoreDNS. Its other plugins would link the clients of several clouds.
func serveNames(corefile string) error {
	contents, err := os.ReadFile(corefile)
	if err != nil {
		return err
	}
	instance, err := caddy.Start(caddy.CaddyfileInput{Filepath: corefile, Contents: contents, ServerTypeName: "dns"})
	if err != nil {
		return err
	}
	instance.Wait()
	return nil
}
