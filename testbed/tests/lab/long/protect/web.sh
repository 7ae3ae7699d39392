#!/bin/bash
# Gives the installed web server the TLS sites a.test and b.test. Their certificates are laid out as by certbot.
set -euo pipefail

install /dev/stdin /usr/local/bin/renew <<'END'
#!/bin/bash -e
# renew SITE SERIAL
mkdir -p /etc/letsencrypt/{live,archive}/"$1"
cd /etc/letsencrypt/archive/"$1"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj "/CN=$1" -set_serial "$2" -keyout "privkey$2.pem" -out "fullchain$2.pem" 2>/dev/null
for name in privkey fullchain; do ln -sfn "../../archive/$1/$name$2.pem" "/etc/letsencrypt/live/$1/$name.pem"; done
END

for site in a.test b.test; do
    renew $site 1
    install -D -m 644 /dev/stdin /var/www/$site/index.html <<<"page of $site"
    live=/etc/letsencrypt/live/$site
    if [ -x /usr/sbin/nginx ]; then
        echo "server { listen 443 ssl; server_name $site; root /var/www/$site;
            ssl_certificate $live/fullchain.pem; ssl_certificate_key $live/privkey.pem; }" >/etc/nginx/sites-available/$site
        ln -s ../sites-available/$site /etc/nginx/sites-enabled/
    else
        printf '%s\n' '<VirtualHost *:443>' "ServerName $site" "DocumentRoot /var/www/$site" 'SSLEngine on' \
            "SSLCertificateFile $live/fullchain.pem" "SSLCertificateKeyFile $live/privkey.pem" '</VirtualHost>' >/etc/apache2/sites-available/$site.conf
        a2enmod -q ssl
        a2ensite -q $site
    fi
done
systemctl try-restart 'nginx*' 'apache2.s*'
