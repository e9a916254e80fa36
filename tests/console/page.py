"""Opens the console in headless Chromium, optionally with a client certificate."""

import os
from pathlib import Path
from typing import Any

from lib.cluster import Certificates
from lib.outcome import wait_for
from lib.process import run
from lib.tools import install

PACKAGES = (
    "chromium=chromium chromedriver=chromium-driver certutil=libnss3-tools "
    "/usr/share/fonts/truetype/dejavu/DejaVuSans.ttf=fonts-dejavu-core"
)


class Page:
    def __init__(self, home: Path, tls: Certificates | None = None, common_name: str = "") -> None:
        from selenium import webdriver

        install(f"need_packages {PACKAGES}")
        home.mkdir()
        options = webdriver.ChromeOptions()
        options.binary_location = "/usr/bin/chromium"
        for flag in ("headless=new", "no-sandbox", "disable-gpu", "disable-dev-shm-usage", "no-proxy-server"):
            options.add_argument(f"--{flag}")
        options.add_argument("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
        options.add_argument(f"--user-data-dir={home}/profile")
        options.add_argument("--window-size=1180,1200")
        # Animations take most of the CPU without a GPU.
        options.add_argument("--force-prefers-reduced-motion")
        if tls:
            import_certificate(home, tls, common_name)
            # Takes the place of the dialog in which a person selects the certificate.
            rule: Any = {"https://127.0.0.1:*,*": {"setting": {"filters": [{}]}}}
            options.add_experimental_option(
                "prefs", {"profile.content_settings.exceptions.auto_select_certificate": rule}
            )
        service = webdriver.ChromeService("/usr/bin/chromedriver", env=os.environ | {"HOME": str(home)})
        self.driver = webdriver.Chrome(options=options, service=service)

    def close(self) -> None:
        errors = [entry for entry in self.driver.get_log("browser") if entry["source"] == "javascript"]
        self.driver.quit()
        assert not errors

    def texts(self, selector: str) -> list[str]:
        script = "return [...document.querySelectorAll(arguments[0])].map((one) => one.textContent)"
        return list(self.driver.execute_script(script, selector))

    def wait(self, selector: str, phrase: str = "") -> list[str]:
        """Waits for an element that has the phrase, and returns the texts of all that the selector matches."""

        def found() -> list[str] | None:
            texts = self.texts(selector)
            return texts if any(phrase in text for text in texts) else None

        return wait_for(f"{selector} with '{phrase}'", found, interval=0.2)

    def element(self, selector: str) -> Any:
        self.wait(selector)
        return self.driver.find_element("css selector", selector)

    def submit(self, form: str, **fields: str) -> None:
        for name, text in fields.items():
            field = self.element(f"#{form}-{name}")
            field.clear()
            field.send_keys(text)
        self.element(f"#{form} [type=submit]").click()

    def keys(self) -> list[str]:
        self.wait("#keys-list :is([role=status], [role=alert], table)")
        return self.texts("#keys-list button.row")

    def check_layout(self, name: str, selector: str) -> None:
        """Checks that nothing overflows a phone or a desktop, and saves screenshots in ALMADIA_ARTEFACTS."""
        for width in (360, 1180):
            metrics = {"width": width, "height": 1600, "deviceScaleFactor": 1, "mobile": False}
            self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
            assert self.driver.execute_script("return document.documentElement.scrollWidth") <= width
            if directory := os.environ.get("ALMADIA_ARTEFACTS"):
                os.makedirs(directory, exist_ok=True)
                self.element(selector).screenshot(f"{directory}/{name}-{width}.png")


def import_certificate(home: Path, tls: Certificates, common_name: str) -> None:
    """Issues a client certificate, and adds it and its CA to Chromium's store."""
    store = home / ".pki/nssdb"
    store.mkdir(parents=True)
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -out client.crt -keyout client.key"
    leaf = ["-CA", tls.ca, "-CAkey", tls.ca_key, "-addext", "basicConstraints=CA:FALSE"]
    run("openssl", *request.split(), *leaf, "-subj", f"/CN={common_name}", cwd=home)
    export = "pkcs12 -export -in client.crt -inkey client.key -out client.p12 -passout pass:"
    run("openssl", *export.split(), cwd=home)
    run("certutil", "-d", store, "-N", "--empty-password")
    run("certutil", "-d", store, "-A", "-n", "ca", "-t", "C,,", "-i", tls.ca)
    run("pk12util", "-d", store, "-i", home / "client.p12", "-W", "")
