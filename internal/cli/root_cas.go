package cli

import (
	"crypto/x509"
	"sync"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// InstallFallbackRootCAs makes TLS trust Mozilla's root certificates if the system has none, as in
// the container image. Parsing them takes milliseconds, which is significant for most commands, so
// only commands that connect to third-party servers call it.
//
//nolint:gochecknoglobals // SetFallbackRoots may be called only once per process
var InstallFallbackRootCAs = sync.OnceFunc(func() {
	pool := x509.NewCertPool()
	for root := range bundle.Roots() {
		cert, err := x509.ParseCertificate(root.Certificate)
		switch {
		case err != nil: // Skip this certificate. The other roots are still usable.
		case root.Constraint != nil:
			pool.AddCertWithConstraint(cert, root.Constraint)
		default:
			pool.AddCert(cert)
		}
	}
	x509.SetFallbackRoots(pool)
})
