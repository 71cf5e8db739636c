package main

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"
)

// Each gets NAME.crt, NAME.key and NAME.kubeconfig.
var subjects = map[string]pkix.Name{
	"admin":     {CommonName: "admin", Organization: []string{"system:masters"}},
	"apiserver": {CommonName: "kube-apiserver"},
	"proxy":     {CommonName: "front-proxy"},
	"scheduler": {CommonName: "system:kube-scheduler"},
	"framework": {CommonName: "system:serviceaccount:kube-system:mesoraft-kubernetes"},
}

// certify adds an authority, certificates and a bootstrap token to a prepared folder. The API server is at address, and for pods
// at service. Keys are kept, so nodes that have joined stay members.
func certify(dir, address, service string) error {
	in := func(name string) string { return filepath.Join(dir, name) }
	ports, err := os.ReadFile(in("ports"))
	if err != nil {
		return fmt.Errorf("%s was not prepared: %w", dir, err)
	}
	port, _, _ := strings.Cut(string(ports), " ")
	signer, err := keyIn(in("ca.key"))
	if err != nil {
		return err
	}
	authority, err := cert.NewSelfSignedCACert(cert.Config{CommonName: "mesoraft-local"}, signer)
	if err != nil {
		return err
	}
	cluster := api.Cluster{Server: "https://" + net.JoinHostPort(address, port), CertificateAuthorityData: asPEM(authority.Raw)}
	kubeconfig := func(file string, user api.AuthInfo) error {
		return clientcmd.WriteToFile(api.Config{
			Clusters:       map[string]*api.Cluster{"local": &cluster},
			AuthInfos:      map[string]*api.AuthInfo{"user": &user},
			Contexts:       map[string]*api.Context{"local": {Cluster: "local", AuthInfo: "user"}},
			CurrentContext: "local",
		}, in(file))
	}
	for name, subject := range subjects {
		user := api.AuthInfo{ClientCertificate: in(name + ".crt"), ClientKey: in(name + ".key")}
		key, err := keyIn(user.ClientKey)
		if err != nil {
			return err
		}
		template := x509.Certificate{
			Subject:     subject,
			NotBefore:   time.Now().Add(-time.Hour),
			NotAfter:    authority.NotAfter,
			KeyUsage:    x509.KeyUsageDigitalSignature,
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		}
		if name == "apiserver" {
			template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
			template.IPAddresses = []net.IP{net.ParseIP(address), net.ParseIP(service), net.IPv4(127, 0, 0, 1)}
			template.DNSNames = []string{"kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"}
		}
		signed, err := x509.CreateCertificate(rand.Reader, &template, authority, key.Public(), signer)
		if err != nil {
			return err
		}
		if err := errors.Join(cert.WriteCert(user.ClientCertificate, asPEM(signed)), kubeconfig(name+".kubeconfig", user)); err != nil {
			return err
		}
	}
	secret := make([]byte, 8)
	if _, err := rand.Read(secret); err != nil {
		return err
	}
	token := "mesos0." + hex.EncodeToString(secret)
	return errors.Join(
		cert.WriteCert(in("ca.crt"), cluster.CertificateAuthorityData),
		os.Rename(in("admin.kubeconfig"), in("kubeconfig")),
		os.WriteFile(in("bootstrap.token"), []byte(token), 0o600),
		kubeconfig("bootstrap.kubeconfig", api.AuthInfo{Token: token}),
	)
}

// keyIn reads a private key, which it makes if there is none.
func keyIn(file string) (crypto.Signer, error) {
	if err := newKey(file); err != nil {
		return nil, err
	}
	key, err := keyutil.PrivateKeyFromFile(file)
	if err != nil {
		return nil, err
	}
	return key.(crypto.Signer), nil
}

func asPEM(certificate []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: cert.CertificateBlockType, Bytes: certificate})
}
