// vcsim simulates a vCenter with a cluster of three hosts and two datastores on 127.0.0.1:443.
// It writes its certificate to vcsim.pem, and prints a line when it is ready.
package main

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"log"
	"net/url"
	"os"

	"github.com/vmware/govmomi/simulator"
)

func main() {
	model := simulator.VPX()
	model.Datastore = 2
	if err := model.Create(); err != nil {
		log.Fatal(err)
	}
	model.Service.TLS = new(tls.Config)
	model.Service.Listen = &url.URL{Host: "127.0.0.1:443"}
	server := model.Service.NewServer()
	certificate := pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}
	if err := os.WriteFile("vcsim.pem", pem.EncodeToMemory(&certificate), 0o644); err != nil {
		log.Fatal(err)
	}
	fmt.Println(server.URL)
	serveGuest(model)
}
