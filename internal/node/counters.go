package node

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/monitor/counters"
	"github.com/tidegate/tidegate/internal/router/telemetry/gnmi"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
)

// newCounterPoller returns the poller of the routers' FlowSpec counters. It also returns the
// poller's dependencies, because the API needs the same store and clock.
func (w *wiring) newCounterPoller() (counters.Deps, *counters.Poller, error) {
	start := time.Now()
	deps := counters.Deps{
		Store: &counters.Store{}, State: w.controller.State, Elapsed: func() time.Duration { return time.Since(start) }, Logger: w.n.log.With("part", "counters"),
		Leads: func() bool {
			_, self, _ := w.controller.Leader()
			return self
		},
	}
	targets, err := w.n.cfg.Counters.pollingTargets(w.n.secrets)
	if err != nil {
		return deps, nil, err
	}
	poller := counters.NewPoller(targets, w.n.cfg.Counters.Interval, deps)
	return deps, poller, w.registry.Register(poller)
}

// CounterTarget returns the polling target for the named router, after reading its secrets.
func (c Config) CounterTarget(name string) (counters.Target, error) {
	names := []string{}
	for _, r := range c.Counters.Routers {
		names = append(names, r.Name)
		if r.Name != name {
			continue
		}
		secrets, err := c.readRouterSecrets(r)
		if err != nil {
			return counters.Target{}, err
		}
		return r.pollingTarget(secrets)
	}
	return counters.Target{}, fmt.Errorf("there is no router %q under counters in the config file, which has %q", name, names)
}

// readRouterSecrets reads the secret files that are needed to poll r.
func (c Config) readRouterSecrets(r PolledRouter) (map[string]string, error) {
	files := map[string]string{}
	for _, name := range []string{r.SNMP.CommunitySecret, r.SNMP.PasswordSecret, r.SNMP.PrivacySecret, r.GNMI.PasswordSecret} {
		if name != "" {
			files[name] = c.Secrets[name]
		}
	}
	return readSecretFiles(files)
}

func (c Counters) pollingTargets(secrets map[string]string) ([]counters.Target, error) {
	var out []counters.Target
	for _, r := range c.Routers {
		t, err := r.pollingTarget(secrets)
		if err != nil {
			return nil, err
		}
		out = append(out, t)
	}
	return out, nil
}

// pollingTarget returns the polling target for the router. The target does not connect until the
// first poll.
func (r PolledRouter) pollingTarget(secrets map[string]string) (counters.Target, error) {
	t := counters.Target{Router: r.Name, Via: r.Via, Kind: r.Reader, Address: r.Address.String()}
	if r.Reader == junosSNMP {
		t.Reader = snmp.NewJunos(r.SNMP.clientConfig(secrets), r.Address, r.VRF)
		return t, nil
	}
	c, err := r.GNMI.clientConfig(secrets)
	if err != nil {
		return t, fmt.Errorf("cannot poll router %q: %w", r.Name, err)
	}
	t.Reader = gnmi.NewIOSXR(c, r.Address, r.VRF)
	return t, nil
}

// clientConfig returns the gNMI client configuration, with the password resolved and the
// certificates loaded.
func (c GNMI) clientConfig(secrets map[string]string) (gnmi.Config, error) {
	out := gnmi.Config{User: c.User, Password: secrets[c.PasswordSecret], ServerName: c.ServerName, Plaintext: c.Plaintext}
	if strings.ContainsFunc(out.Password, func(c rune) bool { return c != ' ' && notVisibleASCII(c) }) {
		return out, fmt.Errorf("%w: gNMI can only send printable ASCII, and secret %q has other characters", ErrSecret, c.PasswordSecret)
	}
	if c.Cert != "" {
		cert, err := strict.LoadKeyPair(c.Cert, c.Key)
		if err != nil {
			return out, fmt.Errorf("%w: cannot use gnmi.cert %q with its key: %w", ErrTLS, c.Cert, err)
		}
		out.Client = []tls.Certificate{cert}
	}
	if c.CA == "" {
		return out, nil
	}
	data, err := readFileLimited(c.CA)
	if err != nil {
		return out, fmt.Errorf("%w: cannot read gnmi.ca: %w", ErrTLS, err)
	}
	for block, rest := pem.Decode(strict.DecodeUnicode(data)); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return out, fmt.Errorf("%w: cannot use gnmi.ca %q: %w", ErrTLS, c.CA, err)
		}
		out.Trusted = append(out.Trusted, cert)
	}
	if len(out.Trusted) == 0 {
		return out, fmt.Errorf("%w: gnmi.ca %q has no PEM certificate", ErrTLS, c.CA)
	}
	return out, nil
}

// checkPolledRouters checks the secret and certificate files of each polled router, without
// contacting the routers.
func (c *checker) checkPolledRouters() {
	checked := []SNMP{c.cfg.SNMP}
	for _, r := range c.cfg.Counters.Routers {
		subject := "counters." + r.Name
		switch _, err := c.cfg.CounterTarget(r.Name); {
		case err != nil:
			c.addFinding(Bad, subject, "%s", err)
		case r.GNMI.Plaintext:
			c.addFinding(Caution, subject, "%s at %s sends its password without TLS", r.Reader, r.Address)
		default:
			c.addFinding(Good, subject, "%s at %s (untested on hardware); try it with tidegate router record %s", r.Reader, r.Address, r.Name)
		}
		if !slices.Contains(checked, r.SNMP) {
			checked = append(checked, r.SNMP)
			c.checkSNMPSection(subject+".snmp", r.SNMP)
		}
	}
}
