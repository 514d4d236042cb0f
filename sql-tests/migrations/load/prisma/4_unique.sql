-- CreateIndex
CREATE UNIQUE INDEX "orders_code_key" ON "orders"("code");
