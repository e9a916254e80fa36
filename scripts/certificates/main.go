// Command certificates writes certificates of all kinds, and what Go makes of them, for crates/almadia-net/src/tls/chain_tests.rs:
//
//	go run scripts/certificates/main.go > crates/almadia-net/src/tls/certificates.txt
package main

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"os"
	"strings"
	"time"
)

// When everything is looked at.
var now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

type owner struct {
	certificate *x509.Certificate
	key         crypto.Signer
}

var (
	owners = map[string]owner{}
	serial = int64(1000)
	oidAny = asn1.ObjectIdentifier{2, 5, 29, 32, 0}
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newKey(kind string) crypto.Signer {
	switch kind {
	case "p384":
		return must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))
	case "p521":
		return must(ecdsa.GenerateKey(elliptic.P521(), rand.Reader))
	case "rsa2048":
		return must(rsa.GenerateKey(rand.Reader, 2048))
	case "rsa8192":
		return must(rsa.GenerateKey(rand.Reader, 8192))
	case "ed25519":
		_, key, err := ed25519.GenerateKey(rand.Reader)
		return must(key, err)
	}
	return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
}

type change func(*x509.Certificate)

func authority(c *x509.Certificate) {
	c.BasicConstraintsValid, c.IsCA, c.KeyUsage = true, true, x509.KeyUsageCertSign|x509.KeyUsageCRLSign
}

func for_(hosts ...string) change {
	return func(c *x509.Certificate) {
		for _, host := range hosts {
			if ip := net.ParseIP(host); ip != nil {
				c.IPAddresses = append(c.IPAddresses, ip)
			} else if strings.Contains(host, "://") {
				c.URIs = append(c.URIs, must(url.Parse(host)))
			} else if strings.Contains(host, "@") {
				c.EmailAddresses = append(c.EmailAddresses, host)
			} else {
				c.DNSNames = append(c.DNSNames, host)
			}
		}
	}
}

func usage(usages ...x509.ExtKeyUsage) change {
	return func(c *x509.Certificate) { c.ExtKeyUsage = usages }
}

func named(name string) change {
	return func(c *x509.Certificate) { c.Subject.CommonName = name }
}

func extension(critical bool, id ...int) change {
	return func(c *x509.Certificate) {
		c.ExtraExtensions = append(c.ExtraExtensions, pkix.Extension{Id: id, Critical: critical, Value: []byte{5, 0}})
	}
}

func network(text string) *net.IPNet {
	_, found, err := net.ParseCIDR(text)
	return must(found, err)
}

// make signs a certificate by another one, or by itself. A key of "=NAME" is that one's.
func sign(name, issuer, kind string, changes ...change) {
	serial++
	template := &x509.Certificate{
		SerialNumber: big.NewInt(serial),
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC),
		NotAfter:     time.Date(2040, 1, 1, 0, 0, 0, 0, time.UTC),
	}
	for _, change := range changes {
		change(template)
	}
	var key crypto.Signer
	if other, ok := strings.CutPrefix(kind, "="); ok {
		key = owners[other].key
	} else {
		key = newKey(kind)
	}
	parent, signer := template, key
	if issuer != "" {
		parent, signer = owners[issuer].certificate, owners[issuer].key
	}
	der := must(x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer))
	keep(name, der, key)
}

func keep(name string, der []byte, key crypto.Signer) {
	owners[name] = owner{must(x509.ParseCertificate(der)), key}
	fmt.Printf("certificate %s\n%s", name, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// old makes a certificate of version 1, which has no extensions.
func old(name, issuer string) {
	serial++
	key := newKey("").(*ecdsa.PrivateKey)
	subject := must(asn1.Marshal(pkix.Name{CommonName: name}.ToRDNSequence()))
	signer, from := key, subject
	if issuer != "" {
		signer, from = owners[issuer].key.(*ecdsa.PrivateKey), owners[issuer].certificate.RawSubject
	}
	algorithm := pkix.AlgorithmIdentifier{Algorithm: asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 2}}
	tbs := must(asn1.Marshal(struct {
		Serial    int64
		Algorithm pkix.AlgorithmIdentifier
		Issuer    asn1.RawValue
		Validity  struct{ From, Until time.Time }
		Subject   asn1.RawValue
		Key       asn1.RawValue
	}{
		serial, algorithm, asn1.RawValue{FullBytes: from},
		struct{ From, Until time.Time }{now.AddDate(-5, 0, 0), now.AddDate(5, 0, 0)},
		asn1.RawValue{FullBytes: subject},
		asn1.RawValue{FullBytes: must(x509.MarshalPKIXPublicKey(key.Public()))},
	}))
	hash := sha256.Sum256(tbs)
	signature := must(ecdsa.SignASN1(rand.Reader, signer, hash[:]))
	der := must(asn1.Marshal(struct {
		TBS       asn1.RawValue
		Algorithm pkix.AlgorithmIdentifier
		Signature asn1.BitString
	}{asn1.RawValue{FullBytes: tbs}, algorithm, asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}}))
	keep(name, der, key)
}

// check writes what Go says of the first shown one, once as a client's and, for each host, as a server's.
func check(trusted, shown string, hosts ...string) {
	roots, others := x509.NewCertPool(), x509.NewCertPool()
	for _, name := range strings.Fields(trusted) {
		roots.AddCert(owners[name].certificate)
	}
	names := strings.Fields(shown)
	for _, name := range names[1:] {
		others.AddCert(owners[name].certificate)
	}
	say := func(host string, usage x509.ExtKeyUsage) {
		_, err := owners[names[0]].certificate.Verify(x509.VerifyOptions{
			DNSName: host, Roots: roots, Intermediates: others, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage},
		})
		verdict := "good"
		if err != nil {
			verdict = "refused"
			fmt.Fprintf(os.Stderr, "%s by %s for %q: %v\n", shown, trusted, host, err)
		}
		if host == "" {
			host = "-"
		}
		fmt.Printf("case | %s | %s | %s | %s\n", trusted, shown, host, verdict)
	}
	say("", x509.ExtKeyUsageClientAuth)
	for _, host := range hosts {
		say(host, x509.ExtKeyUsageServerAuth)
	}
}

func main() {
	here := for_("localhost", "127.0.0.1", "::1")
	sign("root", "", "", authority)
	sign("between", "root", "", authority)
	sign("lower", "between", "", authority)
	sign("leaf", "root", "", here)
	sign("leaf2", "between", "", here)
	sign("leaf3", "lower", "", here)
	check("root", "leaf", "localhost", "LOCALHOST", "localhost.", "127.0.0.1", "::1", "other", "127.0.0.2")
	check("root", "leaf2", "localhost")
	check("root", "leaf3 between lower root", "localhost")
	check("root", "leaf3 lower between", "localhost")
	check("root", "leaf3 lower", "localhost")
	check("between", "leaf2", "localhost")
	check("leaf2", "leaf2", "localhost", "other")
	check("leaf", "leaf2", "localhost")

	selfSigned(here)
	authorities(here)
	keys(here)
	times(here)
	names()
	extensions(here)
}

func selfSigned(here change) {
	sign("self-authority", "", "", here, authority)
	sign("self-leaf", "", "", here, func(c *x509.Certificate) { c.BasicConstraintsValid = true })
	sign("self-silent", "", "", here)
	sign("by-self-leaf", "self-leaf", "", here)
	sign("by-self-silent", "self-silent", "", here)
	for _, name := range []string{"self-authority", "self-leaf", "self-silent"} {
		check(name, name, "localhost", "127.0.0.1", "other")
		check("root", name, "localhost")
	}
	check("self-leaf", "by-self-leaf", "localhost")
	check("self-silent", "by-self-silent", "localhost")
	sign("leaf-authority", "root", "", here, authority)
	sign("leaf-authority2", "between", "", here, authority)
	check("root", "leaf-authority", "localhost")
	check("root", "leaf-authority2 between", "localhost")
	old("old-root", "")
	old("old-leaf", "root")
	old("old-leaf2", "between")
	old("old-between", "root")
	sign("by-old-root", "old-root", "", here)
	sign("by-old-between", "old-between", "", here)
	check("root", "old-leaf", "localhost", "old-leaf")
	check("root", "old-leaf2 between")
	check("old-root", "by-old-root", "localhost")
	check("old-root", "old-root")
	check("root", "by-old-between old-between", "localhost")
}

func authorities(here change) {
	sign("namesake", "", "", authority, named("root"))
	sign("by-namesake", "namesake", "", here)
	check("root", "by-namesake", "localhost")
	check("root namesake", "by-namesake", "localhost")
	check("namesake root", "leaf", "localhost")

	sign("no-sign", "", "", authority, func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageDigitalSignature })
	sign("by-no-sign", "no-sign", "", here)
	check("no-sign", "by-no-sign", "localhost")

	sign("short", "", "", authority, func(c *x509.Certificate) { c.MaxPathLenZero = true })
	sign("short-between", "short", "", authority)
	sign("by-short", "short", "", here)
	sign("by-short-between", "short-between", "", here)
	check("short", "by-short", "localhost")
	check("short", "by-short-between short-between", "localhost")

	sign("other", "", "", authority)
	sign("crossed", "other", "=between", authority, named("between"))
	check("other", "leaf2 between crossed", "localhost")
	check("other", "leaf2 between", "localhost")
	sign("ring1", "", "", authority)
	sign("ring2", "ring1", "", authority)
	sign("ring1-again", "ring2", "=ring1", authority, named("ring1"))
	sign("by-ring", "ring2", "", here)
	check("root", "by-ring ring1-again ring2 ring1", "localhost")
	check("ring1", "by-ring ring1-again ring2", "localhost")
}

func keys(here change) {
	for _, kind := range []string{"p384", "p521", "rsa2048", "rsa8192", "ed25519"} {
		sign(kind, "", kind, authority)
		sign("by-"+kind, kind, kind, here)
		check(kind, "by-"+kind, "localhost")
	}
	pss := func(c *x509.Certificate) { c.SignatureAlgorithm = x509.SHA256WithRSAPSS }
	sign("by-pss", "rsa2048", "", here, pss)
	check("rsa2048", "by-pss", "localhost")
	sign("by-sha512", "root", "", here, func(c *x509.Certificate) { c.SignatureAlgorithm = x509.ECDSAWithSHA512 })
	check("root", "by-sha512", "localhost")
	sign("by-sha1", "root", "", here, func(c *x509.Certificate) { c.SignatureAlgorithm = x509.ECDSAWithSHA1 })
	check("root", "by-sha1", "localhost")
}

func times(here change) {
	until := func(year int) change {
		return func(c *x509.Certificate) { c.NotAfter = time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC) }
	}
	from := func(c *x509.Certificate) { c.NotBefore = time.Date(2031, 1, 1, 0, 0, 0, 0, time.UTC) }
	sign("expired", "root", "", here, until(2025))
	sign("early", "root", "", here, from)
	check("root", "expired", "localhost")
	check("expired", "expired", "localhost")
	check("root", "early", "localhost")
	sign("between-expired", "root", "=between", authority, named("between"), until(2025))
	check("root", "leaf2 between-expired", "localhost")
	check("root", "leaf2 between-expired between", "localhost")
	sign("root-expired", "", "=root", authority, named("root"), until(2025))
	check("root-expired", "leaf", "localhost")
	check("root-expired root", "leaf", "localhost")
}

func names() {
	sign("star", "root", "", for_("*.example.org"))
	check("root", "star", "a.example.org", "A.Example.Org", "example.org", "a.b.example.org")
	sign("nameless", "root", "", named("localhost"))
	check("root", "nameless", "localhost")

	within := func(change func(c *x509.Certificate)) change {
		return func(c *x509.Certificate) { authority(c); c.PermittedDNSDomainsCritical = true; change(c) }
	}
	sign("only", "root", "", within(func(c *x509.Certificate) {
		c.PermittedDNSDomains = []string{"example.org"}
		c.PermittedIPRanges = []*net.IPNet{network("10.0.0.0/8")}
	}))
	sign("not", "root", "", within(func(c *x509.Certificate) {
		c.ExcludedDNSDomains = []string{"a.example.org", ".example.com"}
		c.ExcludedIPRanges = []*net.IPNet{network("10.0.0.0/8")}
		c.ExcludedURIDomains = []string{"example.org"}
		c.ExcludedEmailAddresses = []string{"example.org", "ann@example.com"}
	}))
	hosts := []string{
		"example.org", "b.example.org", "a.example.org", "notexample.org", "*.example.org", "*.org", "example.com", "b.example.com",
		"10.1.2.3", "11.1.2.3", "::1", "spiffe://example.org/a", "spiffe://b.example.com/a", "ann@example.org", "ann@example.com",
		"bob@example.com", "",
	}
	for number, host := range hosts {
		for _, issuer := range []string{"only", "not"} {
			name := fmt.Sprintf("%s-%d", issuer, number)
			if host == "" {
				sign(name, issuer, "")
			} else {
				sign(name, issuer, "", for_(host))
			}
			check("root", name+" "+issuer)
		}
	}
}

func extensions(here change) {
	sign("for-servers", "root", "", here, usage(x509.ExtKeyUsageServerAuth))
	sign("for-clients", "root", "", here, usage(x509.ExtKeyUsageClientAuth))
	sign("for-any", "root", "", here, usage(x509.ExtKeyUsageAny))
	sign("for-mail", "root", "", here, usage(x509.ExtKeyUsageEmailProtection))
	sign("client-authority", "root", "", authority, usage(x509.ExtKeyUsageClientAuth))
	sign("by-client-authority", "client-authority", "", here)
	for _, name := range []string{"for-servers", "for-clients", "for-any", "for-mail", "by-client-authority client-authority"} {
		check("root", name, "localhost")
	}
	sign("strange", "root", "", here, extension(true, 1, 2, 3, 4))
	sign("odd", "root", "", here, extension(false, 1, 2, 3, 4))
	sign("policy", "root", "", here, func(c *x509.Certificate) {
		policies := must(asn1.Marshal([][]asn1.ObjectIdentifier{{oidAny}}))
		c.ExtraExtensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 32}, Critical: true, Value: policies}}
	})
	for _, name := range []string{"strange", "odd", "policy"} {
		check("root", name, "localhost")
	}
}
