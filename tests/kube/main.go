// A Kubernetes control plane on this machine: stock programs, linked into one that is built once.
//
//	kube prepare DIR API ETCD PEERS CONTROLLERS   makes DIR/kubeconfig and what else the programs need; four free ports
//	kube certify DIR ADDRESS SERVICE              adds the certificates that a cluster with kubelets needs
//	kube run NAME DIR [FLAGS...]                  runs etcd, kube-apiserver or kube-controller-manager; FLAGS override
//	kube coredns COREFILE                         CoreDNS with the plugins that a cluster needs
//	kube PROGRAM ARGUMENTS...                     kubectl, kubelet or a kube-* program as everybody has them
//
// Started through a link that is named after a PROGRAM, it is that program.
package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/server/v3/etcdmain"
	"golang.org/x/sys/unix"
	"k8s.io/component-base/cli"
	_ "k8s.io/component-base/metrics/prometheus/clientgo"
	_ "k8s.io/component-base/metrics/prometheus/version"
	kubectl "k8s.io/kubectl/pkg/cmd"
	apiserver "k8s.io/kubernetes/cmd/kube-apiserver/app"
	controllers "k8s.io/kubernetes/cmd/kube-controller-manager/app"
	proxy "k8s.io/kubernetes/cmd/kube-proxy/app"
	scheduler "k8s.io/kubernetes/cmd/kube-scheduler/app"
	kubelet "k8s.io/kubernetes/cmd/kubelet/app"
)

const usage = "expected prepare DIR API ETCD PEERS CONTROLLERS, certify DIR ADDRESS SERVICE, run NAME DIR, coredns COREFILE, " +
	"or kubectl, kubelet or a kube-* program with its arguments"

// Programs that get exactly the arguments they are given.
var stock = map[string]func() *cobra.Command{
	"kubectl":                 kubectl.NewDefaultKubectlCommand,
	"kubelet":                 func() *cobra.Command { return kubelet.NewKubeletCommand(context.Background()) },
	"kube-apiserver":          apiserver.NewAPIServerCommand,
	"kube-controller-manager": controllers.NewControllerManagerCommand,
	"kube-proxy":              proxy.NewProxyCommand,
	"kube-scheduler":          func() *cobra.Command { return scheduler.NewSchedulerCommand() },
}

// Whoever sets this wants the programs to end with their parent.
const tied = "MESORAFT_LOCAL_PID"

func main() {
	if program := stock[filepath.Base(os.Args[0])]; program != nil {
		start(program, os.Args)
	}
	arguments := os.Args[1:]
	switch {
	case len(arguments) == 6 && arguments[0] == "prepare":
		if err := prepare(arguments[1], arguments[2:]); err != nil {
			fail(err.Error())
		}
	case len(arguments) == 4 && arguments[0] == "certify":
		if err := certify(arguments[1], arguments[2], arguments[3]); err != nil {
			fail(err.Error())
		}
	case len(arguments) == 2 && arguments[0] == "coredns":
		if err := serveNames(arguments[1]); err != nil {
			fail(err.Error())
		}
	case len(arguments) >= 3 && arguments[0] == "run":
		if os.Getenv(tied) != "" {
			if err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0); err != nil {
				fail(err.Error())
			}
		}
		run(arguments[1], arguments[2], arguments[3:])
	case len(arguments) > 0 && stock[arguments[0]] != nil:
		start(stock[arguments[0]], arguments)
	default:
		fail(usage)
	}
}

// start runs a program as if it were alone.
func start(program func() *cobra.Command, arguments []string) {
	os.Args = arguments
	os.Exit(cli.Run(program()))
}

func run(name, dir string, flags []string) {
	bytes, err := os.ReadFile(filepath.Join(dir, "ports"))
	ports := strings.Fields(string(bytes))
	if err != nil || len(ports) != 4 {
		fail(fmt.Sprintf("%s was not prepared: %v", dir, err))
	}
	in := func(name string) string { return filepath.Join(dir, name) }
	url := func(port string) string { return "http://127.0.0.1:" + port }
	api, etcd, peers, manager := ports[0], ports[1], ports[2], ports[3]
	unwanted := ""
	if os.Getuid() != 0 {
		// It mounts a token into every pod, which agents can only if they run as root, as this program then does, too.
		unwanted = "ServiceAccount"
	}
	switch name {
	case "etcd":
		etcdmain.Main(append([]string{name,
			"--data-dir=" + in("etcd"),
			"--listen-client-urls=" + url(etcd),
			"--advertise-client-urls=" + url(etcd),
			"--listen-peer-urls=" + url(peers),
			"--initial-advertise-peer-urls=" + url(peers),
			"--initial-cluster=default=" + url(peers),
			"--log-level=warn",
			// One machine for trying things out: if it loses power, this cluster may start anew.
			"--unsafe-no-fsync",
		}, flags...))
	case "kube-apiserver":
		// A second --etcd-servers would add to the first.
		if !slices.ContainsFunc(flags, func(flag string) bool { return strings.HasPrefix(flag, "--etcd-servers=") }) {
			flags = append(flags, "--etcd-servers="+url(etcd))
		}
		start(apiserver.NewAPIServerCommand, append([]string{name,
			"--bind-address=127.0.0.1",
			"--advertise-address=127.0.0.1",
			"--secure-port=" + api,
			"--cert-dir=" + in("certificates"),
			"--token-auth-file=" + in("tokens.csv"),
			"--authorization-mode=RBAC",
			"--service-account-issuer=https://kubernetes.default.svc",
			"--service-account-key-file=" + in("service-accounts.key"),
			"--service-account-signing-key-file=" + in("service-accounts.key"),
			"--service-cluster-ip-range=10.0.0.0/24",
			"--disable-admission-plugins=" + unwanted,
			"--allow-privileged",
			// Nobody can be told of an API server on the loopback device.
			"--endpoint-reconciler-type=none",
		}, flags...))
	case "kube-controller-manager":
		start(controllers.NewControllerManagerCommand, append([]string{name,
			"--kubeconfig=" + in("kubeconfig"),
			"--leader-elect=false",
			"--bind-address=127.0.0.1",
			"--secure-port=" + manager,
			"--cert-dir=" + in("certificates"),
			"--service-account-private-key-file=" + in("service-accounts.key"),
			// With its authority: pods know the API server by it.
			"--root-ca-file=" + in("certificates/apiserver.crt"),
			// The defaults, 20 and 30, are for clusters whose control plane serves others besides.
			"--kube-api-qps=200",
			"--kube-api-burst=400",
		}, flags...))
	default:
		fail("there is no program " + name)
	}
}

// prepare makes the files of a new control plane. One that was made before keeps its keys and data.
func prepare(dir string, ports []string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	write := func(name, text string) error { return os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600) }
	token := make([]byte, 16)
	if _, err := rand.Read(token); err != nil {
		return err
	}
	secret := hex.EncodeToString(token)
	kubeconfig, err := json.MarshalIndent(map[string]any{
		"apiVersion": "v1",
		"kind":       "Config",
		"clusters": []any{map[string]any{"name": "local", "cluster": map[string]any{
			"server": "https://127.0.0.1:" + ports[0], "insecure-skip-tls-verify": true,
		}}},
		"users":           []any{map[string]any{"name": "admin", "user": map[string]any{"token": secret}}},
		"contexts":        []any{map[string]any{"name": "local", "context": map[string]any{"cluster": "local", "user": "admin"}}},
		"current-context": "local",
	}, "", "  ")
	if err != nil {
		return err
	}
	return errors.Join(
		newKey(filepath.Join(dir, "service-accounts.key")),
		write("ports", strings.Join(ports, " ")+"\n"),
		write("tokens.csv", secret+",admin,1,\"system:masters\"\n"),
		write("kubeconfig", string(kubeconfig)+"\n"),
	)
}

// newKey makes a private key, unless there is one.
func newKey(file string) error {
	if _, err := os.Stat(file); err == nil {
		return nil
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	bytes, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return err
	}
	return os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: bytes}), 0o600)
}

func fail(problem string) {
	fmt.Fprintln(os.Stderr, "kube: "+problem)
	os.Exit(2)
}
