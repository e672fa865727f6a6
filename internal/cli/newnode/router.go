package newnode

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.yaml.in/yaml/v4"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/node"
)

// These are the names of a Linux router's files, which share a directory.
const (
	routerConfigFile   = "enforce.yaml"
	RouterPasswordFile = "enforce.password"
	RouterTLSDir       = "enforce-tls"
)

// RouterFiles describes the files that "tidegate router enforce" needs on one router.
type RouterFiles struct {
	Dir    string
	Router string // name of the Router document
	Secret string // its password_secret, or empty
	Config string // contents of the config file
}

// Write writes the files, with the CA and the secrets of the node that cfg configures. It can be
// repeated, and then keeps the password and the certificate. If the node lacks the secret, Write
// generates it, adds it to the node's config file, and returns the path of the new secret file.
func (r RouterFiles) Write(cfg *node.Config) (created string, err error) {
	authority := (&ClusterSpec{Dir: filepath.Dir(cfg.File)}).CADir()
	if site := SiteOf(cfg); site != "" {
		authority = (&ClusterSpec{Dir: site}).CADir()
	} else if cfg.TLS == (node.TLSFiles{}) {
		authority = cfg.OwnPKIDirs().Authority
	}
	if _, err := pki.ReadCA(authority); err != nil {
		return "", fmt.Errorf("%w; run this command on the machine with the certificate authority, or omit --out", err)
	}
	own, err := lookupFileOwner()
	if err != nil {
		return "", err
	}
	if err := own.mkdir(r.Dir); err != nil {
		return "", err
	}
	tls := filepath.Join(r.Dir, RouterTLSDir)
	if err := pki.Provide(authority, cfg.Cluster.Name, pki.Holder{Dir: tls, Role: auth.Router, Name: r.Router}); err != nil {
		return "", err
	}
	if id, _, err := auth.FilesIn(tls).Identity(); err != nil || id.Name != r.Router {
		return "", fmt.Errorf("%q holds no certificate of router %s; use one directory for each router", tls, r.Router)
	}
	if err := errors.Join(own.chownAll(tls), own.replaceFile(filepath.Join(r.Dir, routerConfigFile), r.Config)); err != nil || r.Secret == "" {
		return "", err
	}
	return r.WritePassword(cfg)
}

// WritePassword is like Write, but writes only the password, and needs no CA.
func (r RouterFiles) WritePassword(cfg *node.Config) (created string, err error) {
	file, listed := cfg.Secrets[r.Secret]
	if !listed && SiteOf(cfg) != "" {
		// Only init can give the secret to all nodes, and it refuses to update an edited file.
		return "", fmt.Errorf("the nodes lack the secret %q; write a password to a file, list it under secrets in your --settings file, "+
			"repeat tidegate init --deploy, and then this command", r.Secret)
	}
	own, err := lookupFileOwner()
	if err != nil {
		return "", err
	}
	if err := own.mkdir(r.Dir); err != nil {
		return "", err
	}
	if !listed {
		if file, err = generateSecret(own, cfg.File, r.Secret); err != nil {
			return "", err
		}
		created = file
	}
	password, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("cannot read secret %q: %w", r.Secret, err)
	}
	return created, own.replaceFile(filepath.Join(r.Dir, RouterPasswordFile), strict.ParseSecret(password)+"\n")
}

// replaceFile is like writeNewFile, but replaces an existing file.
func (o fileOwner) replaceFile(path, text string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return o.writeNewFile(path, text)
}

// generateSecret writes a random secret to the directory "secrets" beside a node's config file,
// lists it in that file under the given name, and returns its path. It keeps a secret that is
// already at that path.
func generateSecret(own fileOwner, configFile, name string) (path string, err error) {
	relative := filepath.Join("secrets", name)
	path = filepath.Join(filepath.Dir(configFile), relative)
	text, err := withSecret(configFile, name, relative)
	if err != nil {
		return "", fmt.Errorf("cannot add secret %q to %q: %w", name, configFile, err)
	}
	if err := own.mkdir(filepath.Dir(path)); err != nil {
		return "", err
	}
	if err := own.writeNewFile(path, rand.Text()+"\n"); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	// The file is rewritten in place, so that it keeps its owner and mode.
	return path, os.WriteFile(configFile, text, 0o600)
}

// withSecret returns the contents of a config file with one more entry under "secrets". Comments
// are kept.
func withSecret(configFile, name, path string) ([]byte, error) {
	data, err := os.ReadFile(configFile)
	if err != nil {
		return nil, err
	}
	var document yaml.Node
	if err := yaml.Unmarshal(data, &document); err != nil {
		return nil, err
	}
	scalar := func(text string) *yaml.Node { return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text} }
	top := document.Content[0] // The file is a valid configuration, so it holds a mapping.
	at := 0
	for at < len(top.Content) && top.Content[at].Value != "secrets" {
		at += 2 // Keys and values alternate.
	}
	if at == len(top.Content) {
		top.Content = append(top.Content, scalar("secrets"), &yaml.Node{})
	}
	secrets := top.Content[at+1]
	if secrets.Kind != yaml.MappingNode { // The key has no value.
		*secrets = yaml.Node{Kind: yaml.MappingNode}
	}
	secrets.Content = append(secrets.Content, scalar(name), scalar(path))
	var b bytes.Buffer
	encoder := yaml.NewEncoder(&b)
	encoder.SetIndent(2)
	if err := errors.Join(encoder.Encode(&document), encoder.Close()); err != nil {
		return nil, err
	}
	_, err = node.ParseConfig(configFile, filepath.Dir(configFile), b.Bytes())
	return b.Bytes(), err
}
